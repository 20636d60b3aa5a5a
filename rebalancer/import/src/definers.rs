//! Chooses the definers of imported objects, so that each has the access that it had on the source.
//! A definer that the cluster lacks gets a substitute: a locked account that no client can match.

use crate::{
    accounts::{GrantLine, grant, grants_hash, read_grants, set_grants},
    error::Result,
    job::{Job, ObjectKind},
    objects::Object,
    server::Server,
    tracker::Tracker,
};
use shardline_binlog::Family;
use shardline_meta_client::MetaClient;
use shardline_model::{
    account::{ACCOUNTS_VERSION, AccountName},
    catalog::User,
    change::Change,
    definer::is_backend_account,
    sql::quote_identifier,
};

/// ER_NONEXISTING_GRANT: the source has no such account.
const NO_SUCH_GRANT: u16 = 1141;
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
    let account = account_of(clause);
    let mut user = original.clone();
    if is_backend_account(&user) && !source.is_shardline() {
        // The cluster would take it for an object of Shardline 0.2, and ignore SQL SECURITY.
        user.insert_str(0, "imported_");
        object.set_definer(&format!("DEFINER={}", quote_identifier(&user)));
    }
    // Whether the cluster's account of this name is another one than the definer.
    let is_namesake = match job.accounts.get(&user) {
        Some(imported) => AccountName { user: &user, host: &imported.host }.in_sql() != account,
        None => job.settings.with_accounts && user != "root",
    };
    if object.runs_as().is_none() || (meta.catalog().users.contains_key(&user) && !is_namesake) {
        return Ok(());
    }
    if is_backend_account(&user) || meta.catalog().version < ACCOUNTS_VERSION {
        if meta.catalog().users.contains_key(&user) {
            return Ok(());
        }
        job.note(format!(
            "The objects of {original} have no definer, as the cluster lacks that account."
        ));
        object.set_definer("");
        return Ok(());
    }
    // An object whose definer is gone fails on the source too.
    if !meta.catalog().users.contains_key(&user) && lacks_definer(source, &account).await? {
        return Ok(());
    }
    let name = AccountName { user: &user, host: SUBSTITUTE_HOST };
    if !meta.catalog().users.contains_key(&name.key()) {
        let mut substitute = User { name: name.key(), ..User::default() };
        substitute.admission.is_locked = true;
        meta.propose(Change::PutUser(substitute)).await?;
    }
    let note =
        format!("The objects of {original} belong to the locked account {name}. Check its grants.");
    if !job.substitutes.contains_key(&name.key()) {
        let lines = substitute_grants(source, &account, job).await?;
        grant(cluster, (&name.in_sql(), &user), &lines, job).await?;
        job.substitutes.insert(name.key(), (account, grants_hash(&lines)));
        job.note(note);
    }
    object.set_definer(&format!("DEFINER={}", name.in_sql()));
    Ok(())
}

/// Gives the substitutes the current grants of their accounts.
pub(crate) async fn update_substitutes(
    (source, cluster): (&mut Server, &mut Server),
    tracker: &mut Tracker,
) -> Result<()> {
    for (key, (account, before)) in tracker.job.substitutes.clone() {
        let lines = substitute_grants(source, &account, &tracker.job).await?;
        if grants_hash(&lines) != before && tracker.importer.meta.catalog().users.contains_key(&key)
        {
            set_grants(cluster, &key, &lines, tracker).await?;
            tracker.job.substitutes.insert(key, (account, grants_hash(&lines)));
        }
    }
    Ok(())
}

/// Returns the quoted account of a `DEFINER` clause.
pub(crate) fn account_of(clause: &str) -> String {
    clause.split_once('=').unwrap_or_default().1.replace('"', "`")
}

/// Whether a server is known not to have an account.
pub(crate) async fn lacks_definer(server: &mut Server, account: &str) -> Result<bool> {
    match server.run(format!("SHOW GRANTS FOR {account}")).await {
        Err(error) if error.is_rejection() => Ok(error.code() == Some(NO_SUCH_GRANT)),
        shown => shown.map(|()| false),
    }
}

/// Returns the account's own grants. Where those cannot be imported, it gets the imported databases.
async fn substitute_grants(
    source: &mut Server,
    account: &str,
    job: &Job,
) -> Result<Vec<GrantLine>> {
    let mut own = match read_grants(source, account).await {
        Err(error) if error.code() == Some(NO_SUCH_GRANT) => return Ok(Vec::new()),
        Err(error) if error.is_rejection() => Vec::new(),
        read => Some(read?).filter(|it| !it.is_restricted).map(|it| it.lines).unwrap_or_default(),
    };
    // MariaDB enables no role for a definer.
    own.retain(|it| it.scope.is_some() || source.family() == Family::Mysql);
    let is_administrator = own.iter().any(GrantLine::is_administrative);
    if !(own.is_empty() || is_administrator || own.iter().any(|it| it.scope.is_none())) {
        return Ok(own);
    }
    let databases = job.settings.databases.iter();
    let lines = databases.map(|it| format!("GRANT ALL ON {}.* TO x", quote_identifier(it)));
    let lines = lines.chain(is_administrator.then(|| DATA_PRIVILEGES.to_owned()));
    Ok(lines.filter_map(|it| GrantLine::parse(&it)).map(GrantLine::without_wildcards).collect())
}
