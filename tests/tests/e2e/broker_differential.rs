//! Plays the same random script against Drover and mosquitto, and compares what each client has received on each topic.
//!
//! The script avoids what the standard leaves open: a client's filters do not overlap, and subscriptions change only when all
//! messages have arrived. `SEED` selects another script.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use anyhow::{Context, Result};
use drover_chaos::ports;
use drover_core::broker::topic::overlaps;
use drover_tests::clients::broker::{
    self, CALM, Client, Connect, Property, Publish, SUBSCRIPTION_ID,
};
use drover_tests::nodes::Nodes;
use drover_tests::receivers::{self, Mosquitto};
use drover_tests::{needs, until_ok};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;

const STEPS: usize = 200;
/// The protocol level of each client.
const LEVELS: [u8; 4] = [5, 5, 4, 3];
/// The first levels of all topics. Drover keeps the order within each.
const KEYS: [&str; 3] = ["a", "b", ""];
const TOPICS: [&str; 7] = ["a", "a/x", "a/y", "a/x/1", "b/x", "b/é/", "/x"];
const FILTERS: [&str; 10] = ["#", "+", "+/x", "+/+/+", "a/#", "a/+", "a/x", "a/x/#", "b/#", "/+"];

/// What each client has seen, by its number and a topic.
type Transcript = BTreeMap<(usize, String), Vec<String>>;

#[derive(Default)]
struct Player {
    client: Option<Client>,
    filters: Vec<&'static str>,
}

struct Play {
    addresses: Vec<SocketAddr>,
    login: Connect,
    random: StdRng,
    /// Publishes the markers, and waits for wills.
    conductor: Client,
    players: [Player; LEVELS.len()],
    transcript: Transcript,
    step: usize,
    /// No message is on its way.
    is_settled: bool,
}

impl Play {
    async fn run(addresses: Vec<SocketAddr>, login: Connect, seed: u64) -> Result<Transcript> {
        for address in &addresses {
            until_ok("a login", async || Client::connect(*address, &login).await).await;
        }
        let mut conductor = Client::connect(addresses[0], &login).await?;
        conductor.subscribe("a/will", 1).await?;
        let mut play = Self {
            addresses,
            login,
            random: StdRng::seed_from_u64(seed),
            conductor,
            players: Default::default(),
            transcript: Transcript::new(),
            step: 0,
            is_settled: true,
        };
        while play.step < STEPS {
            play.act().await.with_context(|| format!("step {}", play.step))?;
            play.step += 1;
        }
        play.settle().await?;
        Ok(play.transcript)
    }

    async fn act(&mut self) -> Result<()> {
        let (who, action) = (self.pick(LEVELS.len()), self.pick(20));
        if action >= 6 && self.players[who].client.is_some() {
            return self.publish(who).await;
        }
        self.settle().await?;
        match action {
            _ if self.players[who].client.is_none() => self.connect(who).await,
            0 => self.players[who].client.take().context("connected")?.disconnect().await,
            1 => {
                // The broker has read all acknowledgements before the socket is reset.
                self.players[who].client.take().context("connected")?.ping().await?;
                self.is_settled = false;
                self.conductor.receive().await.map(drop)
            }
            _ => self.subscribe(who).await,
        }
    }

    fn pick(&mut self, count: usize) -> usize {
        self.random.random_range(0..count)
    }

    fn note(&mut self, who: usize, topic: &str, seen: String) {
        self.transcript.entry((who, topic.to_owned())).or_default().push(seen);
    }

    async fn connect(&mut self, who: usize) -> Result<()> {
        let will = Publish::new("a/will", format!("will {}", self.step)).qos(self.pick(3) as u8);
        let connect = Connect { level: LEVELS[who], ..self.login.clone() };
        let connect = connect.id(&format!("player-{who}")).will(will);
        let connect = if self.pick(4) > 0 { connect.persistent() } else { connect };
        let node = self.pick(3) % self.addresses.len();
        let mut client = Client::connect(self.addresses[node], &connect).await?;
        // Version 3.1 has no such flag, but mosquitto sets it.
        if LEVELS[who] > 3 {
            self.note(who, "CONNACK", format!("{} {}", self.step, client.session_present));
        }
        client.subscribe("+/marker", 1).await?;
        self.players[who].client = Some(client);
        self.is_settled = false;
        Ok(())
    }

    async fn subscribe(&mut self, who: usize) -> Result<()> {
        let (filter, qos) = (FILTERS[self.pick(FILTERS.len())], self.pick(3) as u8);
        // The standard does not say whether No Local applies to retained messages.
        let options = [0, 0x08, 0x10, 0x24, 0x2c][self.pick(5)];
        let options = if LEVELS[who] == 5 { options | qos } else { qos };
        let id = [Property::Number(SUBSCRIPTION_ID, self.step as u32 + 1)];
        let Player { client, filters } = &mut self.players[who];
        let (client, mut codes) = (client.as_mut().context("connected")?, Vec::new());
        for former in filters.extract_if(.., |former| overlaps(former, filter)) {
            codes.push(client.unsubscribe(former).await?);
        }
        codes.push(client.subscribe_all(&[(filter, options)], &id).await?.code());
        filters.push(filter);
        self.note(who, "SUBACK", format!("{} {filter} {options:#x} {codes:?}", self.step));
        self.is_settled = false;
        Ok(())
    }

    async fn publish(&mut self, who: usize) -> Result<()> {
        let (topic, qos, kind) =
            (TOPICS[self.pick(TOPICS.len())], self.pick(3) as u8, self.pick(8));
        let text = if kind == 0 { String::new() } else { format!("step {}", self.step) };
        let publish = Publish { retain: kind < 3, ..Publish::new(topic, text).qos(qos) };
        let publish = publish.with(Property::User("by".into(), who.to_string()));
        let client = self.players[who].client.as_mut().context("connected")?;
        client.send(publish).await?;
        if qos == 0 {
            // Its acknowledgement shows that the broker has the message before it.
            client.publish("a/marker", "").await?;
        }
        self.is_settled = false;
        Ok(())
    }

    /// Lets each connected client receive everything that was published so far.
    async fn settle(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.is_settled, true) {
            return Ok(());
        }
        let marker = self.step.to_string();
        let topics: BTreeSet<_> = KEYS.iter().map(|key| format!("{key}/marker")).collect();
        for topic in &topics {
            self.conductor.publish(topic, &marker).await?;
        }
        for who in 0..LEVELS.len() {
            let mut missing = topics.clone();
            while !missing.is_empty()
                && let Some(client) = &mut self.players[who].client
            {
                let mut got = client.receive().await.with_context(|| format!("client {who}"))?;
                if !topics.contains(&got.topic) {
                    got.properties.sort();
                    self.note(who, &got.topic.clone(), format!("{:?}", Publish { id: 0, ..got }));
                } else if got.text() == marker {
                    missing.remove(&got.topic);
                }
            }
        }
        Ok(())
    }
}

#[needs("mosquitto")]
#[tokio::test]
async fn a_random_script_gives_the_same_deliveries_as_on_mosquitto() -> Result<()> {
    let seed = std::env::var("SEED").map_or(Ok(1), |seed| seed.parse())?;
    let port = ports::consecutive(1)?;
    let plain = format!("set_tcp_nodelay true\nlistener {port} 127.0.0.1\n");
    let _mosquitto = Mosquitto::start_with(&plain).await?;
    let login = Connect::new(5, receivers::USER, receivers::PASSWORD);
    let expected =
        Play::run(vec![ports::loopback(port)], login, seed).await.context("mosquitto")?;
    assert!(expected.values().flatten().count() > STEPS, "the script delivers too little");

    let nodes = Nodes::start_with(3, &CALM).await?;
    let grants = json!({ "publish": ["#"], "subscribe": ["#"] });
    let login = broker::create_user(&nodes, "player", grants).await?;
    let seen = Play::run((0..3).map(|index| nodes.mqtt(index)).collect(), login, seed).await?;
    for key in expected.keys().chain(seen.keys()) {
        assert_eq!(seen.get(key), expected.get(key), "{key:?}: Drover is left; SEED={seed}");
    }
    Ok(())
}
