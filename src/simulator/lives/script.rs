//! Drives a broker by fixed steps in place of random clients and faults, under the same checks.
//! The seed still chooses latencies and the order of tasks, on which no script may depend.

use super::*;
use crate::Violation;
use crate::clients::script::{Request, send};

/// A step that needs a broker starts one if none runs. After a violation, steps do nothing.
pub(crate) struct Script {
    pub(crate) driver: Driver,
    incarnation: Option<Incarnation>,
}

impl Script {
    /// Prepares a broker with [`Scenario::scripted`].
    pub(crate) fn new(seed: u64, settings: &[String]) -> Script {
        Script::with_scenario(seed, |random| Scenario::scripted(random, settings))
    }

    /// Prepares a broker for transactional clients.
    pub(crate) fn with_transactions(seed: u64, verifies_partitions: bool) -> Script {
        Script::with_scenario(seed, |random| {
            let verifies = verifies_partitions;
            Scenario::draw_with_transactions(random, seed, false, "direct", verifies, None)
        })
    }

    fn with_scenario(seed: u64, scenario: impl FnOnce(&mut Random) -> Scenario) -> Script {
        let mut driver = Driver::new(&SeedOptions::new(seed));
        let sim = &driver.sim;
        sim.kill(driver.clients);
        sim.lose_all_unflushed_data();
        let scenario = scenario(&mut sim.random("scenario"));
        let store = (scenario.has_tiering).then(|| Store::new(sim.random("tiering")));
        store.iter().for_each(Store::heal);
        let plan = scenario.transactions.clone();
        let ledger = Ledger::new(scenario, sim.random("operations"), store);
        driver.transactions = plan.map(|it| World::new(it, ledger.clone(), sim.random("world")));
        driver.ledger = ledger;
        Script {
            driver,
            incarnation: None,
        }
    }

    pub(crate) fn break_guarantee(&mut self, promise: Option<BrokenGuarantee>) {
        self.driver.broken.guarantee = promise;
    }

    pub(crate) fn transactions(&self) -> Rc<World> {
        self.driver.transactions.clone().expect("it has them")
    }

    /// Starts a client, which must end by the time of the last inspection.
    pub(crate) fn spawn(&mut self, client: impl AsyncFnOnce(Cast) + 'static) {
        const NAME: &str = "script";
        self.wait_until(|ledger| ledger.away_since.get().is_none());
        let (driver, client) = (&mut self.driver, Cell::new(Some(client)));
        driver.ledger.client_begins(NAME);
        driver.clients = driver.sim.start(driver.client_machine, 1, |reactor| {
            let (client, ledger) = (client.take().expect("one shard"), driver.ledger.clone());
            async move {
                client(Cast::new(reactor, ledger.clone())).await;
                ledger.client_ends(NAME);
            }
        });
    }

    /// Runs a client to its end.
    pub(crate) fn run(&mut self, client: impl AsyncFnOnce(Cast) + 'static) {
        self.spawn(client);
        self.wait_until(|ledger| ledger.clients().is_empty());
    }

    pub(crate) fn send(&mut self, request: Request) {
        self.run(async move |cast| send(cast, request).await);
    }

    /// Runs the broker until `is_done` holds.
    pub(crate) fn wait_until(&mut self, is_done: impl Fn(&Ledger) -> bool) {
        let driver = &mut self.driver;
        let incarnation = self.incarnation.get_or_insert_with(|| driver.start());
        driver.go_on(incarnation, STEP_COUNT_MAX, WAIT_MAX, |_| {
            is_done(&driver.ledger)
        });
        if !driver.sim.is_running(incarnation.process) {
            driver.ended_by_itself(incarnation);
        }
        let has_ended = is_done(&driver.ledger) || driver.ledger.is_violated();
        assert!(has_ended, "a step of the script did not end");
    }

    /// Waits for uploads and local retention.
    pub(crate) fn wait_for_tiering(&self) {
        (self.driver).await_tiering(self.incarnation.as_ref().expect("a broker runs"));
    }

    pub(super) fn corrupt_last_batch(&self) {
        damage::corrupt_last_batch((&self.driver.sim, BROKER), &self.driver.ledger);
    }

    pub(crate) fn end(&mut self, ending: Ending) {
        if let Some(incarnation) = self.incarnation.take() {
            self.driver.end(&incarnation, ending);
        }
    }

    /// Restarts the broker, inspects everything as at the end of a seed, and returns the verdict.
    pub(crate) fn finish(mut self) -> Option<Violation> {
        self.end(Ending::Stop);
        self.driver.ledger.is_over.set(true);
        if !self.driver.ledger.is_violated() {
            self.driver.last_incarnation();
        }
        self.driver.ledger.violation()
    }
}
