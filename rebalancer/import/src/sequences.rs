//! Gives the target's sequences the origin's positions.

use crate::{error::Result, job::Name, server::Server};

/// ER_NO_SUCH_TABLE: the sequence is left out, or the origin has dropped it.
const MISSING: u16 = 1146;

/// Returns a sequence's row. It starts with the first value that is neither issued nor cached, and ends
/// with the number of cycles.
async fn read_state(server: &mut Server, name: &Name) -> Result<Option<[String; 8]>> {
    match server.texts(&format!("SELECT * FROM {}", name.quoted())).await {
        Err(error) if error.code() == Some(MISSING) => Ok(None),
        rows => Ok(rows?.pop().filter(|row| row.iter().all(|it| it.parse::<i128>().is_ok()))),
    }
}

/// Advances a sequence to the origin's position. It never goes back.
pub(crate) async fn advance(origin: &mut Server, target: &mut Server, name: &Name) -> Result<()> {
    let Some([next, .., cycles]) = read_state(origin, name).await? else { return Ok(()) };
    let set = format!("SELECT SETVAL({}, {next}, 0, {cycles})", name.quoted());
    target.run_unless(set.as_bytes(), &[MISSING]).await.map(drop)
}

/// Positions a sequence that was just created. After `RESTART`, the origin may be before its start.
pub(crate) async fn start(origin: &mut Server, target: &mut Server, name: &Name) -> Result<()> {
    let Some(state) = read_state(origin, name).await? else { return Ok(()) };
    target.run(format!("INSERT INTO {} VALUES ({})", name.quoted(), state.join(", "))).await
}
