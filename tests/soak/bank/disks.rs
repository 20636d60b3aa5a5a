//! The bank on replica groups whose disks fail, under clients that cancel, time out and hang up.
//!
//! `SHARDLINE_BANK_FAULTS` sets the number of faults. A fault hits one shard, and most rounds
//! have one on every shard at once.

use super::{
    audit,
    ledger::{Bank, SHARDS},
    random::Random,
    reader,
    run::reasons,
    teller::Teller,
};
use anyhow::{Context, Result, ensure};
use mysql_async::Opts;
use shardline_base::Shutdown;
use shardline_tests::{
    ClusterConfig,
    groups::ReplicatedCluster,
    random::{number, seed},
    sql,
    timing::HANG,
    wait,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Enough for each kind to occur.
const FAULT_COUNT: u64 = 27;
const TELLERS: usize = 8;
/// How long commits wait in vain for the replicas; longer than the clients' time limit.
const ISOLATION: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The primary loses both replicas while clients give up on their commits, and then its disk.
    Isolation,
    Primary(Disk),
    Replica(Disk),
    /// All servers of the shard and both proxies crash. The primary's disk is as given afterwards.
    PowerCut(Disk),
}

#[derive(Clone, Copy, Debug)]
enum Disk {
    Intact,
    Blank,
    /// It has lost its last writes.
    Outdated,
}

const FAULTS: [Fault; 9] = [
    Fault::Isolation,
    Fault::PowerCut(Disk::Outdated),
    Fault::Primary(Disk::Blank),
    Fault::Replica(Disk::Outdated),
    Fault::PowerCut(Disk::Intact),
    Fault::Primary(Disk::Outdated),
    Fault::Replica(Disk::Blank),
    Fault::PowerCut(Disk::Blank),
    Fault::Primary(Disk::Intact),
];

#[tokio::test(flavor = "multi_thread")]
async fn disk_faults_and_cancelled_commits_lose_nothing() -> Result<()> {
    let mut random = Random::new(seed("SHARDLINE_BANK_SEED"));
    let config = ClusterConfig { meta: 1, ..ClusterConfig::default() };
    let mut groups = ReplicatedCluster::start(config).await?;
    let bank = Arc::new(Bank::open(&groups.cluster).await?);
    let accounts = [
        "CREATE USER patient IDENTIFIED BY 'secret'",
        "CREATE USER limited IDENTIFIED BY 'secret' WITH MAX_STATEMENT_TIME 1",
        "GRANT ALL ON *.* TO patient, limited",
    ];
    sql::run(&mut groups.cluster.connect(0).await?, &accounts).await?;

    let stop = Shutdown::new();
    let tellers = Vec::from_iter((0..TELLERS).map(|number| {
        let user = if number < TELLERS / 2 { "patient" } else { "limited" };
        let proxy = groups.cluster.options(number % 2).user(Some(user)).pass(Some("secret"));
        let teller = Teller {
            bank: bank.clone(),
            number,
            proxies: vec![proxy.into()],
            random: Random::new(random.next()),
            stop: stop.clone(),
            next: (number as u64 + 1) << 32,
        };
        tokio::spawn(teller.work())
    }));
    let root: Opts = groups.cluster.options(1).into();
    let reader = tokio::spawn(reader::read(vec![root], Random::new(random.next()), stop.clone()));
    let patient = groups.cluster.options(1).user(Some("patient")).pass(Some("secret"));
    let canceller =
        tokio::spawn(cancel_statements(patient.into(), Random::new(random.next()), stop.clone()));

    let wanted = number("SHARDLINE_BANK_FAULTS", FAULT_COUNT) as usize;
    let (mut count, mut forced) = (0, 0);
    for fault in FAULTS.iter().cycle() {
        let one = random.below(SHARDS as u64) as usize;
        let shards = if random.per_mille(200) { vec![one] } else { Vec::from_iter(0..SHARDS) };
        let begun = Instant::now();
        let (_, last_note) = groups.journal_after(0).await?;
        inject(&mut groups, &shards, *fault, &mut random).await?;
        forced += recover(&mut groups, last_note).await.with_context(|| format!("{fault:?}"))?;
        count += shards.len();
        println!("{count}: {fault:?} on {shards:?}: {:.1?}", begun.elapsed());
        // Nothing here needs what the rebuilds have saved.
        std::fs::remove_dir_all(groups.saved()).ok();
        if count >= wanted
            || reader.is_finished()
            || tellers.iter().any(|teller| teller.is_finished())
        {
            break;
        }
    }

    stop.trigger();
    let mut operations = Vec::new();
    for teller in tellers {
        operations.extend(teller.await??);
    }
    // The audit tells whether a wrong read was of lost data, so it comes first.
    let (reads, kills) = (reader.await?.inspect_err(|error| println!("{error}")), canceller.await?);
    for shard in 0..SHARDS {
        let primary = groups.primary(shard).await?;
        let primary = groups.server(shard, primary).options();
        wait::until("no branch is in doubt", HANG, || async {
            let query = "SELECT HEX(xid) FROM _shardline.branch WHERE state = 1";
            let left = sql::rows(&mut sql::connect(primary.clone()).await?, query).await?;
            ensure!(left.is_empty(), "{left:?}");
            Ok(())
        })
        .await?;
        groups.checksums(shard, "bank.account, bank.journal").await?;
    }
    println!("errors: {:#?}", reasons(&operations));
    let outcomes = audit::audit(&groups.cluster, &bank, &operations).await?;
    let reads = reads.context("the audit has passed, but a read was wrong")?;
    ensure!(reads > 0 && kills > 0, "{reads} reads and {kills} kills");
    println!(
        "{count} faults, {forced} forced switchovers, {kills} kills, {reads} reads, {outcomes:?}"
    );
    Ok(())
}

async fn inject(
    groups: &mut ReplicatedCluster,
    shards: &[usize],
    fault: Fault,
    random: &mut Random,
) -> Result<()> {
    let (offset, disk) = match fault {
        Fault::Isolation => (0, Disk::Blank),
        Fault::Primary(disk) | Fault::PowerCut(disk) => (0, disk),
        Fault::Replica(disk) => (random.between(1, 3) as usize, disk),
    };
    wait_for_transfer(groups).await?;
    let mut victims = Vec::new();
    for shard in shards.iter().copied() {
        let victim = (groups.primary(shard).await? + offset) % 3;
        if let Disk::Outdated = disk {
            groups.server(shard, victim).take_image()?;
        }
        victims.push((shard, victim));
    }
    tokio::time::sleep(Duration::from_millis(random.between(20, 500))).await;

    match fault {
        Fault::Isolation => {
            for (shard, primary) in victims.iter().copied() {
                groups.server(shard, (primary + 1) % 3).kill().await?;
                groups.server(shard, (primary + 2) % 3).kill().await?;
            }
            tokio::time::sleep(ISOLATION).await;
        }
        Fault::PowerCut(_) => groups.cut_power(shards).await?,
        Fault::Primary(_) | Fault::Replica(_) => {}
    }
    for (shard, victim) in victims {
        let server = groups.server(shard, victim);
        match disk {
            Disk::Intact => server.kill().await?,
            Disk::Blank => server.blank_disk().await?,
            Disk::Outdated => server.restore_image().await?,
        }
    }
    Ok(())
}

/// Waits until transfers commit, so that every fault hits a working bank.
async fn wait_for_transfer(groups: &ReplicatedCluster) -> Result<()> {
    let count = async || {
        sql::value(&mut groups.cluster.connect(0).await?, "SELECT COUNT(*) FROM bank.journal").await
    };
    let before = wait::until("the journal is readable", HANG, count).await?;
    wait::until("a transfer commits", HANG, || async {
        ensure!(count().await? != before, "still {before}");
        Ok(())
    })
    .await
}

/// Restarts the servers, and forces a switchover if the supervisor refuses to replace a fenced
/// primary. Returns the number of forced switchovers.
async fn recover(groups: &mut ReplicatedCluster, last_note: u64) -> Result<u32> {
    let deadline = Instant::now() + HANG;
    let mut forced = 0;
    while let Err(error) = groups.check_redundant().await {
        let (journal, _) = groups.journal_after(last_note).await?;
        ensure!(Instant::now() < deadline, "{error:#}\n{journal}");
        for shard in 1..=SHARDS {
            let name = format!(" s{shard}: ");
            let says =
                |text| journal.lines().any(|line| line.contains(&name) && line.contains(text));
            let is_refused = says("had not caught up") || says("was replaced 8 times");
            if is_refused && says("is fenced") && !says("promoted ") {
                let command = format!("shard switchover s{shard} --force --yes");
                groups.run(&command).await.with_context(|| journal.clone())?;
                forced += 1;
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(forced)
}

/// Kills the tellers' statements and connections at random. Returns the number of kills.
async fn cancel_statements(proxy: Opts, mut random: Random, stop: Shutdown) -> u64 {
    let mut kills = 0;
    while stop.or(tokio::time::sleep(Duration::from_millis(150))).await.is_some() {
        let kill = async {
            let mut connection = sql::connect(proxy.clone()).await?;
            let mut sessions = sql::rows(&mut connection, "SHOW PROCESSLIST").await?;
            let own = connection.id().to_string();
            sessions.retain(|row| row[1] == "patient" && row[4] != "Sleep" && row[0] != own);
            let victim = sessions.get(random.below(sessions.len() as u64) as usize);
            let kind = if random.per_mille(700) { "QUERY" } else { "CONNECTION" };
            sql::run(&mut connection, &[format!("KILL {kind} {}", victim.context("idle")?[0])])
                .await
        };
        kills += u64::from(stop.or(kill).await.is_some_and(|killed| killed.is_ok()));
    }
    kills
}
