// Runs Debezium's embedded engine against the cluster binlog, and prints one line for each event.
// Arguments: the connector class, the port, and a directory for Debezium's offsets and schema history.
// It ends after a row of the table `done`.

import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;

void main(String[] arguments) throws Exception {
    Properties settings = new Properties();
    settings.setProperty("name", "follow");
    settings.setProperty("connector.class", arguments[0]);
    settings.setProperty("topic.prefix", "cluster");
    settings.setProperty("database.hostname", "127.0.0.1");
    settings.setProperty("database.port", arguments[1]);
    settings.setProperty("database.user", "debezium");
    settings.setProperty("database.password", "follow");
    settings.setProperty("database.server.id", "4711");
    settings.setProperty("database.include.list", "d");
    settings.setProperty("include.schema.changes", "false");
    settings.setProperty("tombstones.on.delete", "false");
    settings.setProperty("converter.schemas.enable", "false");
    settings.setProperty("offset.storage.file.filename", arguments[2] + "/offsets");
    settings.setProperty("offset.flush.interval.ms", "0");
    settings.setProperty(
            "schema.history.internal", "io.debezium.storage.file.history.FileSchemaHistory");
    settings.setProperty("schema.history.internal.file.filename", arguments[2] + "/history");

    CompletableFuture<Void> done = new CompletableFuture<>();
    DebeziumEngine<ChangeEvent<String, String>> engine = DebeziumEngine.create(Json.class)
            .using(settings)
            .using((success, message, error) -> done.completeExceptionally(new Exception(message, error)))
            .notifying((events, committer) -> {
                for (ChangeEvent<String, String> event : events) {
                    System.out.println(event.value());
                    committer.markProcessed(event);
                }
                committer.markBatchFinished();
                if (events.stream().anyMatch(event -> event.destination().equals("cluster.d.done"))) {
                    done.complete(null);
                }
            })
            .build();
    Thread running = new Thread(engine);
    running.start();
    try {
        done.get();
        engine.close();
        running.join();
    } catch (Exception error) {
        error.printStackTrace();
        System.exit(1);
    }
    System.exit(0);
}
