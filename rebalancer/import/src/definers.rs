//! Chooses the definers of imported objects, so that each has the access that it had on the source.
//! A definer that the cluster lacks gets a substitute: a locked account that no client can match.

use crate::{
    accounts::{GrantLine, grant, read_grants},
    error::Result,
    job::{Job, ObjectKind},
    objects::Object,
    server::Server,
};
use shardline_meta_client::MetaClient;
use shardline_model::{
    account::{ACCOUNTS_VERSION, AccountName},
    catalog::User,
    change::Change,
    definer::is_backend_account,
    sql::{quote_identifier, quote_string},
};

const SUBSTITUTE_HOST: &str = "0.0.0.0";
/// What the substitute of an administrator may do outside the imported databases.
const DATA_PRIVILEGES: &str = "GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON *.* TO x";

/// Chooses the definer that an object of the cluster gets on the old server.
pub(crate) fn for_source(object: &mut Object, job: &Job) {
    let is_recorded = matches!(object.kind, ObjectKind::Trigger | ObjectKind::Event);
    let recorded = job.switch.definers.iter().find(|(name, _)| *name == object.name);
    if let Some((_, clause)) = recorded.filter(|_| is_recorded) {
        object.set_definer(clause);
    } else if object.definer().is_some_and(|(clause, _)| clause.contains(SUBSTITUTE_HOST)) {
        object.set_definer("");
    }
}

/// Chooses the definer that an object of the source gets in the cluster.
pub(crate) async fn for_cluster(
    object: &mut Object,
    (source, cluster): (&mut Server, &mut Server),
    meta: &MetaClient,
    job: &mut Job,
) -> Result<()> {
    let Some((clause, original)) = object.definer() else { return Ok(()) };
    let account = clause.split_once('=').unwrap_or_default().1.replace('"', "`");
    let mut user = original.clone();
    if is_backend_account(&user) && !source.is_shardline() {
        // The cluster would take it for an object of Shardline 0.2, and ignore SQL SECURITY.
        user.insert_str(0, "imported_");
        object.set_definer(&format!("DEFINER={}", quote_identifier(&user)));
    }
    if object.runs_as().is_none() || meta.catalog().users.contains_key(&user) {
        return Ok(());
    }
    if is_backend_account(&user) || meta.catalog().version < ACCOUNTS_VERSION {
        job.note(format!(
            "The objects of {original} have no definer, as the cluster lacks that account."
        ));
        object.set_definer("");
        return Ok(());
    }
    // An object whose definer is gone fails on the source too.
    if !source.is_shardline() && is_missing(source, &original).await? {
        return Ok(());
    }
    let name = AccountName { user: &user, host: SUBSTITUTE_HOST };
    if !meta.catalog().users.contains_key(&name.key()) {
        let mut substitute = User { name: name.key(), ..User::default() };
        substitute.admission.is_locked = true;
        meta.propose(Change::PutUser(substitute)).await?;
    }
    let note = format!(
        "The objects of {original} belong to the locked account {name}, which has its privileges."
    );
    if !job.notes.contains(&note) {
        let lines = substitute_grants(source, &account, job).await?;
        grant(cluster, (&name.in_sql(), &user), &lines, job).await?;
        job.note(note);
    }
    object.set_definer(&format!("DEFINER={}", name.in_sql()));
    Ok(())
}

async fn is_missing(source: &mut Server, user: &str) -> Result<bool> {
    let sql = format!("SELECT COUNT(*) FROM mysql.user WHERE user = {}", quote_string(user));
    match source.value(&sql).await {
        Err(error) if error.is_rejection() => Ok(false),
        count => Ok(count? == "0"),
    }
}

/// Returns the account's own grants. Where those cannot be imported, it gets the imported databases.
async fn substitute_grants(
    source: &mut Server,
    account: &str,
    job: &Job,
) -> Result<Vec<GrantLine>> {
    let own = match read_grants(source, account).await {
        Err(error) if error.is_rejection() => Vec::new(),
        read => Some(read?).filter(|it| !it.is_restricted).map(|it| it.lines).unwrap_or_default(),
    };
    let is_administrator = own.iter().any(GrantLine::is_administrative);
    if !(own.is_empty() || is_administrator || own.iter().any(|it| it.scope.is_none())) {
        return Ok(own);
    }
    let databases = job.settings.databases.iter();
    let lines = databases.map(|it| format!("GRANT ALL ON {}.* TO x", quote_identifier(it)));
    let lines = lines.chain(is_administrator.then(|| DATA_PRIVILEGES.to_owned()));
    Ok(lines.filter_map(|it| GrantLine::parse(&it)).map(GrantLine::without_wildcards).collect())
}
