//! Gives the target's sequences the origin's state.

use crate::{error::Result, job::Name, server::Server};
use shardline_model::er;

/// ER_NO_SUCH_TABLE: the sequence is left out, or the origin has dropped it.
const MISSING: u16 = er::NO_SUCH_TABLE;

/// A sequence's row: the first value that is neither issued nor cached, the definition, and the number
/// of cycles.
pub(crate) type State = [String; 8];

/// `None` if the sequence is gone. A row that is not all integers is of a table that has taken its name.
pub(crate) async fn read_state(server: &mut Server, name: &Name) -> Result<Option<State>> {
    match server.texts(&format!("SELECT * FROM {}", name.quoted())).await {
        Err(error) if error.code() == Some(MISSING) => Ok(None),
        rows => Ok(rows?.pop().filter(|row| row.iter().all(|it| it.parse::<i128>().is_ok()))),
    }
}

/// Copies a sequence's state, and discards the target's cached values. `RESTART` or an `INSERT` may
/// have moved it back, or redefined it.
pub(crate) async fn copy(origin: &mut Server, target: &mut Server, name: &Name) -> Result<()> {
    match read_state(origin, name).await? {
        Some(state) => set_state(target, name, &state).await,
        None => Ok(()),
    }
}

/// Sets a sequence's state, if the target has the sequence.
pub(crate) async fn set_state(target: &mut Server, name: &Name, wanted: &State) -> Result<()> {
    let Some(found) = read_state(target, name).await? else { return Ok(()) };

    // SETVAL only advances, but unlike INSERT it does not wait for readers such as a backup.
    let [next, definition @ .., cycles] = wanted;
    if found[1..7] == *definition {
        let set = format!("SELECT SETVAL({}, {next}, 0, {cycles})", name.quoted());
        if !target.value(&set).await?.is_empty() {
            return Ok(());
        }
    }
    target.run(format!("INSERT INTO {} VALUES ({})", name.quoted(), wanted.join(", "))).await
}
