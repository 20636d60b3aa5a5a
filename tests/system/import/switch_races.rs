//! Stored programs are created while an import switches sides.

mod slow {
    use crate::import::cluster;
    use anyhow::Result;
    use shardline_tests::{import::Source, sql};
    use std::sync::atomic::{AtomicBool, Ordering};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollback_loses_no_concurrently_created_program() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        source
            .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, n INT)"])
            .await?;
        import.json(&format!("start {} --yes", source.arguments("shop"))).await?;
        let (mut client, mut created) = (cluster.connect().await?, 0);
        for _ in 0..3 {
            import.ends_with(0, "cutover 1 --yes --old-server unchanged").await?;
            let is_over = AtomicBool::new(false);
            let roll_back = async {
                import.ends_with(0, "rollback 1 --yes").await?;
                is_over.store(true, Ordering::Relaxed);
                anyhow::Ok(())
            };
            let create = async {
                for _ in (0..12).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    let programs = [
                        format!(
                            "CREATE TRIGGER shop.g{created} BEFORE INSERT ON shop.t FOR EACH ROW SET NEW.n = 1"
                        ),
                        format!("CREATE PROCEDURE shop.p{created}() DO 1"),
                    ];
                    sql::run(&mut client, &programs).await?;
                    created += 1;
                }
                anyhow::Ok(())
            };
            tokio::try_join!(roll_back, create)?;

            let count = "SELECT (SELECT COUNT(*) FROM information_schema.triggers WHERE trigger_schema = 'shop') \
                         + (SELECT COUNT(*) FROM information_schema.routines WHERE routine_schema = 'shop')";
            let found = sql::value(&mut source.server.connect().await?, count).await?;
            assert_eq!(found, (2 * created).to_string());
        }
        Ok(())
    }
}
