//! Implementation of [`Catalog::apply`]. Each change is validated and applied to a copy of the
//! catalog, which is discarded if a check fails.

mod access;
mod collations;
mod details;
mod global_index;
mod guard;
mod moves;
mod record;
mod recycle;
mod reshard;
mod schema;
mod shadow;
mod supervision;

use crate::{
    barrier::Barrier,
    catalog::{
        Catalog, ColocationGroup, Database, ServerAddress, Shard, ShardStatus, Sharding, Table,
        TableKind, TableRule, User,
    },
    change::{
        CLAUSE_BYTES_MAX, Change, ChangeError, ChangeResult, DATABASES_MAX, NAME_CHARS_MAX,
        REPLICAS_MAX, RULES_MAX, SHARDS_MAX, TABLES_MAX, USERS_MAX, UserChange,
    },
    id::{Epoch, GroupId, ShardId, TableId},
    key::KeyType,
    lookup,
    privileges::GRANTS_MAX,
    reshard::Reshard,
    table_definition::{TableDefinition, TableSharding},
    table_lock::{LOCKED_TABLES_MAX, LockHolder, LockMode, TABLE_LOCKS_MAX, TableLock},
    validate::{self, ShardingDeclaration},
};
use std::{collections::BTreeMap, sync::Arc};

impl Catalog {
    /// Applies a change without advancing the epoch. An error may leave it partly applied.
    pub(crate) fn step(&mut self, change: &Change) -> Result<ChangeResult, ChangeError> {
        match change {
            Change::SetCluster { name } => {
                check_name("cluster", name)?;
                self.cluster.clone_from(name);
            }
            Change::AddShard { name, primary, replicas } => {
                return self.add_shard(name, primary, replicas);
            }
            Change::JoinShard { name, primary, replicas } => {
                let applied = self.add_shard(name, primary, replicas)?;
                self.apart.extend(applied.shard.map(|id| (id, ShardStatus::Joining)));
                return Ok(applied);
            }
            Change::SetApart { id, apart } => {
                self.require_shard(*id)?;
                match apart {
                    Some(apart) => self.apart.insert(*id, *apart),
                    None => self.apart.remove(id),
                };
            }
            Change::UpdateShard { id, name, primary, replicas } => {
                self.require_shard(*id)?;
                self.put_shard(*id, name, primary, replicas)?;
            }
            Change::RemoveShard { id } => self.remove_shard(*id)?,
            Change::CreateDatabase { name, home, collation } => {
                self.create_database(name, *home, collation)?;
            }
            Change::AlterDatabase { name, collation } => {
                self.database_mut(name)?.collation.clone_from(collation);
            }
            Change::SetHome { name, home } => {
                let home = self.shard_for_data(self.require_shard(*home)?)?;
                self.database_mut(name)?.home = home;
            }
            Change::DropDatabase { name } => {
                let database = self.databases.get(name).ok_or_else(|| unknown("database", name))?;
                database.tables.values().try_for_each(|table| self.check_not_moving(table))?;
                let tables: Vec<TableId> = database.tables.values().map(|table| table.id).collect();
                tables.into_iter().for_each(|table| self.forget_table(table));
                self.forget_events(name);
                self.databases.remove(name);
                self.guards.remove(name);
                self.drop_empty_groups();
            }
            Change::CreateTable { table, sharding } => return self.create_table(table, sharding),
            Change::ReplaceTable { .. } => self.replace_table(change)?,
            Change::DropTable { database, name } => {
                let tables = &mut self.database_mut(database)?.tables;
                let table = tables.remove(name).ok_or_else(|| unknown("table", name))?;
                self.check_not_moving(&table)?;
                self.forget_table(table.id);
                self.drop_empty_groups();
            }
            Change::AddGlobalIndex { database, name, of, index, placement } => {
                self.add_global_index((database, name, *of), index, placement)?;
            }
            Change::FillGlobalIndex { table } => {
                let index = self.global_indexes.get_mut(table);
                let index = index.ok_or_else(|| unknown("global index", &table.to_string()))?;
                Arc::make_mut(index).filling = false;
            }
            Change::DropGlobalIndex { table } => self.drop_global_index(*table)?,
            Change::RenameTable { database, name, to_database, to_name } => {
                self.rename_table(database, name, to_database, to_name)?;
            }
            Change::FinalizeUpgrade(_, version) => self.version = self.version.max(*version),
            Change::CorrectCollations(_, correction) => self.correct_collations(correction)?,
            Change::ChangeDetails(_, database, name, change) => {
                self.change_details((database, name), change)?;
            }
            Change::Recycle(_, change) => self.recycle(change)?,
            Change::RenameInTable(_, database, name, renames) => {
                self.rename_in_table((database, name), renames)?;
            }
            Change::SetRules(rules) => self.set_rules(rules)?,
            Change::PutUser(user) => self.put_user(user)?,
            Change::DropUser { name } => {
                self.users.remove(name).ok_or_else(|| unknown("user", name))?;
            }
            Change::SetUsers(users) => users.iter().try_for_each(|user| self.set_user(user))?,
            Change::SetGuard { database, from, to } => self.set_guard(database, *from, *to)?,
            Change::CreateJob { kind, summary, created_unix_s, state } => {
                return self.create_job(*kind, summary, *created_unix_s, state);
            }
            Change::SetJob { id, from, state } => self.set_job(*id, *from, state)?,
            Change::BeginMoves { job, moves } => return self.begin_moves(*job, moves),
            Change::BeginReshard { job, sharding } => return self.begin_reshard(*job, sharding),
            Change::SetMove { id, from, to } if self.moves.contains_key(id) => {
                self.set_move(*id, *from, *to)?;
            }
            Change::SetMove { id, from, to } if self.schema_changes.contains_key(id) => {
                self.release_schema_change(*id, *from, *to)?;
            }
            Change::SetMove { id, from, to } => self.set_reshard(*id, *from, *to)?,
            Change::BeginSchemaChange(new) => return self.begin_schema_change(new),
            Change::SetSchemaChange { id, from, owner, stage, error } => {
                self.set_schema_change(*id, *from, *owner, stage, error.as_deref())?;
            }
            Change::EndSchemaChange { id, from, end, also, error } => {
                self.end_schema_change((*id, *from), *end, also, error.as_deref())?;
            }
            Change::RaiseBarrier { by } => match self.barrier {
                // The epoch that this change creates.
                None => self.barrier = Some(Barrier { by: *by, since: Epoch(self.epoch.0 + 1) }),
                now => return Err(ChangeError::BarrierMoved { now }),
            },
            Change::EndBarrier { since } => match self.barrier {
                Some(barrier) if barrier.since == *since => self.barrier = None,
                now => return Err(ChangeError::BarrierMoved { now }),
            },
            Change::LockTables { holder, tables, everything } => {
                self.lock_tables(*holder, tables, *everything)?;
            }
            Change::UnlockTables { holder, since } => {
                let lock = self.table_locks.get(holder);
                if lock.is_none_or(|lock| lock.since != *since) {
                    return Err(ChangeError::LockMoved { holder: *holder });
                }
                self.table_locks.remove(holder);
            }
            Change::PutConsoleUser(user) => self.put_console_user(user)?,
            Change::DropConsoleUser { name } => self.drop_console_user(name)?,
            Change::PutToken(token) => self.put_token(token)?,
            Change::DropToken { id } => self.drop_token(id)?,
            Change::NoteAudit(note) => self.note_audit(note)?,
            Change::BeginHandover { shard, primary, kind } => {
                self.begin_handover(*shard, primary, *kind)?;
            }
            Change::SetPrimary { shard, since, from, to } => {
                self.set_primary(*shard, *since, from, to)?;
            }
            Change::EndHandover { shard, since } => self.end_handover(*shard, *since)?,
            Change::SetReplicas { shard, from, to } => self.set_replicas(*shard, from, to)?,
            Change::SetFailoverPolicy(policy) => {
                Arc::make_mut(&mut self.supervision).policy = *policy;
            }
            Change::NoteSupervision { shard, at_unix_s, kind, text } => {
                self.note_supervision(*shard, *at_unix_s, *kind, text)?;
            }
            Change::PutRecord { kind, name, from, text } => {
                self.put_record(kind, name, *from, text)?;
            }
            Change::DropRecord { kind, name, from } => self.drop_record(kind, name, *from)?,
            // Sequence values are stored outside the catalog.
            Change::RestartSequence { database, name, .. } => {
                self.table(database, name).ok_or_else(|| unknown("table", name))?;
            }
        }
        Ok(ChangeResult::default())
    }

    fn lock_tables(
        &mut self,
        holder: LockHolder,
        tables: &BTreeMap<TableId, LockMode>,
        everything: bool,
    ) -> Result<(), ChangeError> {
        check_limit("sessions with table locks", self.table_locks.len() + 1, TABLE_LOCKS_MAX)?;
        check_limit("locked tables", tables.len(), LOCKED_TABLES_MAX)?;
        // The epoch that this change creates.
        let since = Epoch(self.epoch.0 + 1);
        let lock = TableLock { since, tables: tables.clone(), everything };
        let excludes = |(other, held): &(&LockHolder, &Arc<TableLock>)| {
            **other == holder || held.excludes(&lock)
        };
        if let Some((by, _)) = self.table_locks.iter().find(excludes) {
            return Err(ChangeError::TablesLocked { by: *by });
        }
        self.table_locks.insert(holder, Arc::new(lock));
        Ok(())
    }

    fn add_shard(
        &mut self,
        name: &str,
        primary: &ServerAddress,
        replicas: &[ServerAddress],
    ) -> Result<ChangeResult, ChangeError> {
        check_limit("shards", self.shards.len() + 1, SHARDS_MAX)?;
        self.check_no_schema_change()?;
        // Nothing would copy the rows of a broadcast table being resharded to the new shard.
        let everywhere = |one: &&Arc<Reshard>| {
            [&one.from, &one.to].iter().any(|kind| **kind == TableKind::Broadcast)
        };
        if let Some(one) = self.reshards.values().find(everywhere) {
            return Err(ChangeError::BroadcastReshardActive { job: one.job });
        }
        self.last_ids.shard += 1;
        let id = ShardId(self.last_ids.shard);
        self.put_shard(id, name, primary, replicas)?;
        Ok(ChangeResult { shard: Some(id), ..ChangeResult::default() })
    }

    fn put_shard(
        &mut self,
        id: ShardId,
        name: &str,
        primary: &ServerAddress,
        replicas: &[ServerAddress],
    ) -> Result<(), ChangeError> {
        check_name("shard", name)?;
        check_limit("replicas", replicas.len(), REPLICAS_MAX)?;
        if self.shard_named(name).is_some_and(|shard| shard.id != id) {
            return Err(exists("shard", name));
        }
        let shard = Shard {
            id,
            name: name.to_owned(),
            primary: primary.clone(),
            replicas: replicas.to_vec(),
        };
        self.shards.insert(id, Arc::new(shard));
        Ok(())
    }

    fn remove_shard(&mut self, id: ShardId) -> Result<(), ChangeError> {
        self.require_shard(id)?;
        self.check_no_schema_change()?;
        self.check_shard_not_moving(id)?;
        let in_use = |reason: String| Err(ChangeError::ShardInUse { shard: id, reason });
        if let Some(database) = self.databases.values().find(|database| database.home == id) {
            return in_use(format!("it is the home shard of database '{}'", database.name));
        }
        for table in self.tables() {
            let is_there = match &table.kind {
                TableKind::Single { shard } => *shard == id,
                TableKind::Sharded(_) => {
                    table.group(self).is_some_and(|group| group.placement.shards().contains(&id))
                }
                TableKind::Broadcast => false,
            };
            if is_there {
                return in_use(format!(
                    "it owns rows of table '{}.{}'",
                    table.database, table.name
                ));
            }
        }
        self.shards.remove(&id);
        self.handovers.remove(&id);
        self.apart.remove(&id);
        Ok(())
    }

    fn create_database(
        &mut self,
        name: &str,
        home: Option<ShardId>,
        collation: &str,
    ) -> Result<(), ChangeError> {
        check_name("database", name)?;
        check_limit("databases", self.databases.len() + 1, DATABASES_MAX)?;
        if self.databases.contains_key(name) {
            return Err(exists("database", name));
        }
        let home = match home {
            Some(shard) => self.shard_for_data(self.require_shard(shard)?)?,
            None => self.least_used_home().ok_or(ChangeError::NoShards)?,
        };
        let database = Database {
            name: name.to_owned(),
            home,
            collation: collation.to_owned(),
            tables: BTreeMap::new(),
        };
        self.databases.insert(name.to_owned(), Arc::new(database));
        Ok(())
    }

    /// Returns the open shard that is home to the fewest databases; the lowest id wins ties.
    fn least_used_home(&self) -> Option<ShardId> {
        let mut homes: BTreeMap<ShardId, usize> =
            self.open_shards().into_iter().map(|shard| (shard, 0)).collect();
        for database in self.databases.values() {
            if let Some(count) = homes.get_mut(&database.home) {
                *count += 1;
            }
        }
        homes.into_iter().min_by_key(|(shard, count)| (*count, *shard)).map(|(shard, _)| shard)
    }

    /// Returns `id` if the shard accepts new data.
    pub(crate) fn shard_for_data(&self, id: ShardId) -> Result<ShardId, ChangeError> {
        match self.apart.get(&id) {
            None => Ok(id),
            Some(apart) => {
                let name = self.shards.get(&id).map(|shard| shard.name.clone());
                let shard = name.unwrap_or_else(|| id.to_string());
                Err(ChangeError::ShardNotOpen { shard, apart: *apart })
            }
        }
    }

    fn create_table(
        &mut self,
        definition: &TableDefinition,
        sharding: &TableSharding,
    ) -> Result<ChangeResult, ChangeError> {
        check_name("table", &definition.name)?;
        check_limit("tables", self.tables().count() + 1, TABLES_MAX)?;
        let database = self
            .databases
            .get(&definition.database)
            .ok_or_else(|| unknown("database", &definition.database))?;
        if database.tables.contains_key(&definition.name) {
            return Err(exists("table", &definition.name));
        }
        let home = database.home;
        let mut table = Table {
            id: TableId(self.last_ids.table + 1),
            database: definition.database.clone(),
            name: definition.name.clone(),
            kind: TableKind::Broadcast,
            columns: definition.columns.clone(),
            unique_keys: definition.unique_keys.clone(),
            auto_increment: definition.auto_increment,
            view: definition.view.clone(),
            definer: definition.definer.clone(),
            details: None,
        };
        validate::definition(&table)?;
        let mut group = None;
        match sharding {
            TableSharding::Broadcast => {}
            TableSharding::Single { shard } => {
                let shard = self.shard_for_data(self.require_shard(shard.unwrap_or(home))?)?;
                table.kind = TableKind::Single { shard };
            }
            TableSharding::Sharded { columns, function, colocate } => {
                let declared =
                    ShardingDeclaration { columns, function, colocate: colocate.as_ref(), home };
                let sharding = self.shard_table(&table, &declared)?;
                group = Some(sharding.group);
                table.kind = TableKind::Sharded(sharding);
                validate::unique_keys(self, &table)?;
            }
        }
        self.last_ids.table += 1;
        let applied = ChangeResult { table: Some(table.id), group, ..ChangeResult::default() };
        self.database_mut(&definition.database)?
            .tables
            .insert(definition.name.clone(), Arc::new(table));
        Ok(applied)
    }

    /// Assigns a new table to a new colocation group, or to that of its COLOCATE table.
    pub(crate) fn shard_table(
        &mut self,
        table: &Table,
        declared: &ShardingDeclaration<'_>,
    ) -> Result<Sharding, ChangeError> {
        let (key_columns, key_types) = validate::shard_key(table, declared.columns)?;
        self.check_collations_supported(table, &key_types)?;
        if let Some(colocate) = declared.colocate {
            let group = validate::colocation(self, table, &key_types, declared, colocate)?;
            if let Some(one) = self.move_of_group(group) {
                let table = format!("{}.{}", colocate.database, colocate.table);
                return Err(ChangeError::TableMoves { table, job: one.job });
            }
            self.widen_group(group, &key_types);
            return Ok(Sharding { group, key_columns });
        }
        let placement = validate::placement(self, table, &key_types, declared)?;
        self.last_ids.group += 1;
        let id = GroupId(self.last_ids.group);
        self.groups.insert(id, Arc::new(ColocationGroup { id, key_types, placement }));
        Ok(Sharding { group: id, key_columns })
    }

    /// Widens the group's key types, which moves use to read the keys of all its tables.
    fn widen_group(&mut self, group: GroupId, key_types: &[KeyType]) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        let pairs = group.key_types.iter().zip(key_types);
        let wide: Vec<KeyType> = pairs.map(|(own, other)| own.covering(other)).collect();
        if wide != group.key_types {
            Arc::make_mut(group).key_types = wide;
        }
    }

    fn replace_table(&mut self, change: &Change) -> Result<(), ChangeError> {
        let Change::ReplaceTable { database, name, columns, unique_keys, auto_increment } = change
        else {
            return Ok(());
        };
        let old = self.table(database, name).cloned().ok_or_else(|| unknown("table", name))?;
        // Allowed during unit moves: the DDL has run, and began before any proxy saw the move.
        if self.reshard_of(old.id).is_some() {
            self.check_not_moving(&old)?;
        }
        let mut table = Table {
            columns: columns.clone(),
            unique_keys: unique_keys.clone(),
            auto_increment: *auto_increment,
            ..(*old).clone()
        };
        validate::definition(&table)?;
        if let TableKind::Sharded(sharding) = &mut table.kind {
            let names: Vec<String> =
                old.key_column_names().iter().map(|name| (*name).to_owned()).collect();
            for (place, key_column) in sharding.key_columns.iter_mut().zip(&names) {
                *place = lookup::column_index(columns, key_column).ok_or_else(|| {
                    ChangeError::BadKey {
                        table: name.clone(),
                        reason: format!(
                            "its shard-key column '{key_column}' cannot be dropped or renamed"
                        ),
                    }
                })?;
            }
            validate::unique_keys(self, &table)?;
            validate::check_key_types(self, &table, &names)?;
        }
        self.check_indexed_columns(&old, columns, &table)?;
        if let (Some(sharding), Ok(key_types)) = (table.sharding(), table.key_types()) {
            self.widen_group(sharding.group, &key_types);
        }
        self.database_mut(database)?.tables.insert(name.clone(), Arc::new(table));
        Ok(())
    }

    fn rename_table(
        &mut self,
        database: &str,
        name: &str,
        to_database: &str,
        to_name: &str,
    ) -> Result<(), ChangeError> {
        check_name("table", to_name)?;
        let tables = &mut self.database_mut(database)?.tables;
        let table = tables.remove(name).ok_or_else(|| unknown("table", name))?;
        self.check_not_moving(&table)?;
        self.check_index_stays(&table, to_database)?;
        let target = &mut self.database_mut(to_database)?.tables;
        if target.contains_key(to_name) {
            return Err(exists("table", to_name));
        }
        let table = Table {
            database: to_database.to_owned(),
            name: to_name.to_owned(),
            ..(*table).clone()
        };
        target.insert(to_name.to_owned(), Arc::new(table));
        if database != to_database && self.guard(database).checks() {
            self.keep_checked(to_database);
        }
        Ok(())
    }

    fn set_rules(&mut self, rules: &[TableRule]) -> Result<(), ChangeError> {
        check_limit("rules", rules.len(), RULES_MAX)?;
        for rule in rules {
            check_name("database pattern", &rule.database)?;
            check_name("table pattern", &rule.table)?;
            check_limit("bytes in a rule's sharding clause", rule.clause.len(), CLAUSE_BYTES_MAX)?;
        }
        self.rules = rules.to_vec();
        Ok(())
    }

    fn put_user(&mut self, user: &User) -> Result<(), ChangeError> {
        let name = crate::account::AccountName::of(&user.name);
        check_name("user", name.user)?;
        check_limit("bytes in a host", name.host.len(), crate::account::HOST_BYTES_MAX)?;
        let granted = user.rights.grants().len() + user.rights.roles.len();
        check_limit("grants and roles for one user", granted, GRANTS_MAX)?;
        self.users.insert(user.name.clone(), Arc::new(user.clone()));
        check_limit("users", self.users.len(), USERS_MAX)
    }

    fn set_user(&mut self, change: &UserChange) -> Result<(), ChangeError> {
        if self.users.get(&change.name) != change.from.as_ref() {
            return Err(ChangeError::UserMoved { name: change.name.clone() });
        }
        match &change.to {
            Some(user) => self.put_user(user),
            None => {
                self.users.remove(&change.name);
                Ok(())
            }
        }
    }

    pub(crate) fn drop_empty_groups(&mut self) {
        let used: std::collections::BTreeSet<GroupId> = self
            .tables()
            .filter_map(|table| table.sharding())
            .map(|sharding| sharding.group)
            .chain(self.groups_of_reshards())
            .collect();
        self.groups.retain(|id, _| used.contains(id));
    }

    pub(crate) fn require_shard(&self, id: ShardId) -> Result<ShardId, ChangeError> {
        if self.shards.contains_key(&id) { Ok(id) } else { Err(unknown("shard", &id.to_string())) }
    }

    pub(crate) fn database_mut(&mut self, name: &str) -> Result<&mut Database, ChangeError> {
        let database = self.databases.get_mut(name).ok_or_else(|| unknown("database", name))?;
        Ok(Arc::make_mut(database))
    }
}

pub(crate) fn check_limit(
    what: &'static str,
    count: usize,
    limit: usize,
) -> Result<(), ChangeError> {
    if count > limit { Err(ChangeError::TooMany { what, limit }) } else { Ok(()) }
}

pub(crate) fn check_name(what: &'static str, name: &str) -> Result<(), ChangeError> {
    let fits = !name.is_empty()
        && name.chars().count() <= NAME_CHARS_MAX
        && !name.contains('\0')
        && !name.ends_with(' ');
    if fits { Ok(()) } else { Err(ChangeError::BadName { what, name: name.to_owned() }) }
}

fn exists(what: &'static str, name: &str) -> ChangeError {
    ChangeError::Exists { what, name: name.to_owned() }
}

pub(crate) fn unknown(what: &'static str, name: &str) -> ChangeError {
    ChangeError::Unknown { what, name: name.to_owned() }
}
