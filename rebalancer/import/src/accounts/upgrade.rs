//! Takes over the accounts of an import that 0.10.0 began. That release kept no list of them, and gave
//! each the host `%`. No I/O.

use super::{
    ImportedAccount, grants::SourceName, merge::AccountState, select::has_same_password,
    source::SourceAccounts, store::ImportedAccounts,
};
use crate::job::Job;
use shardline_model::{
    account::ANY_HOST,
    catalog::{Catalog, User},
    import::ADMINISTRATOR,
};

/// The accounts whose host was replaced. Only the import's notes name them.
fn widened(job: &Job) -> impl Iterator<Item = SourceName> {
    job.notes.iter().filter_map(|note| {
        let name = note
            .strip_prefix("The account ")?
            .strip_suffix(" can log in to the cluster from any host.")?;
        name.rsplit_once('@').map(|(user, host)| SourceName::new(user, host))
    })
}

/// Lets such an account follow its original. It keeps the host `%`, on which applications may rely.
pub(super) fn add_widened(source: &mut SourceAccounts, imported: &ImportedAccounts, job: &Job) {
    for name in widened(job).filter(|name| imported.contains_key(&name.user)) {
        let wide = SourceName::new(&name.user, ANY_HOST);
        if let (Some(Ok(mut login)), Some(grants)) =
            (source.logins.get(&name).cloned(), source.grants.get(&name).cloned())
            && !source.logins.contains_key(&wide)
        {
            login.name = wide.key();
            source.logins.insert(wide.clone(), Ok(login));
            source.grants.insert(wide, grants);
        }
    }
}

/// The accounts that the import has created: as in 0.10.0, those with the source's password. One that
/// has privileges on other databases has another use.
pub(super) fn adopt(source: &SourceAccounts, catalog: &Catalog, job: &Job) -> ImportedAccounts {
    let same = source.logins.values().flatten().filter_map(|login| {
        catalog.users.get(&login.name).filter(|own| has_same_password(own, login))
    });
    let noted = widened(job).filter_map(|name| catalog.users.get(&name.user));
    let (own, others): (Vec<_>, Vec<_>) =
        catalog.databases.keys().partition(|it| job.settings.databases.contains(it));
    same.chain(noted)
        .filter(|user| user.name != ADMINISTRATOR && user.name != job.settings.source.user)
        .filter(|user| own.iter().any(|it| user.rights.reaches(it)))
        .filter(|user| user.rights.roles.is_empty() && user.rights.everywhere().is_empty())
        .filter(|user| !others.iter().any(|it| user.rights.reaches(it)))
        .map(|user| {
            let mut account = ImportedAccount::new(true);
            // An operator's lock or limit stays.
            account.confirm(AccountState::of(&User {
                admission: Default::default(),
                ..User::clone(user)
            }));
            (user.name.clone(), account)
        })
        .collect()
}

/// Whether 0.10.0 has given the cluster's account the privileges of the source's.
pub(super) fn has_been_granted(own: &User, source: &User, job: &Job) -> bool {
    has_same_password(own, source) || job.settings.databases.iter().any(|it| own.rights.reaches(it))
}
