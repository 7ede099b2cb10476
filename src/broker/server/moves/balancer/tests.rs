use fastrand::Rng;

use super::*;

const MB: u64 = 1 << 20;

struct Client {
    weight: RefCell<Weight>,
    /// The shard that serves it.
    shard: ShardId,
    /// Plaintext bytes per second.
    rate: u64,
    may_move: bool,
}

/// Shards that sample once a second. A connection moves after all of them have, so each decides
/// while the others' moves are pending.
struct Model {
    board: Arc<Board>,
    balancers: Vec<Balancer>,
    cpu_percents: Vec<u32>,
    /// A shard that takes no samples.
    blocked: Option<ShardId>,
    clients: Vec<Client>,
    now: Monotonic,
    random: Rng,
    /// Each second's traffic differs from the rate by up to this much.
    noise_percent: u64,
}

impl Model {
    fn new(shard_count: u16, seed: u64) -> Model {
        let board = Board::new(shard_count.into());
        let balancers = (0..shard_count).map(|it| Balancer::new(&board, ShardId(it)));
        Model {
            balancers: balancers.collect(),
            board,
            cpu_percents: vec![0; shard_count.into()],
            blocked: None,
            clients: Vec::new(),
            now: Monotonic::default(),
            random: Rng::with_seed(seed),
            noise_percent: 0,
        }
    }

    /// Has up to 40 connections with rates in `rates`, all on the lower half of its shards.
    fn crowded(seed: u64, rates: std::ops::Range<u64>) -> Model {
        let mut random = Rng::with_seed(seed);
        let shard_count = random.u16(2..=16);
        let mut model = Model::new(shard_count, seed);
        for _ in 0..random.usize(2..=40) {
            model.connect(random.u16(..shard_count / 2), random.u64(rates.clone()));
        }
        model
    }

    fn connect(&mut self, shard: u16, rate: u64) {
        let weight = self.balancers[usize::from(shard)].new_weight(self.now, false);
        self.clients.push(Client {
            weight: RefCell::new(weight),
            shard: ShardId(shard),
            rate,
            may_move: true,
        });
    }

    fn sample(&mut self) {
        self.now = self.now + Duration::from_secs(1);
        for client in &self.clients {
            let percent = 100 - self.noise_percent + self.random.u64(..=2 * self.noise_percent);
            let size = client.rate * percent / 100;
            client.weight.borrow_mut().add_traffic(size as usize);
        }
        for (balancer, percent) in self.balancers.iter_mut().zip(&self.cpu_percents) {
            let here = balancer.here;
            let own = self.clients.iter().filter(|it| it.shard == here);
            let sampled = own.map(|it| Sampled {
                weight: &it.weight,
                may_move: it.may_move,
            });
            let busy_time = balancer.busy_time + Duration::from_millis(10) * *percent;
            if self.blocked != Some(here) {
                balancer.sample(self.now, busy_time, sampled);
            }
        }
    }

    /// Returns the number of moves.
    fn run(&mut self, seconds: u32) -> usize {
        let mut move_count = 0;
        for _ in 0..seconds {
            self.sample();
            for client in &mut self.clients {
                let assigned = client.weight.borrow().shard();
                move_count += usize::from(assigned != client.shard);
                client.shard = assigned;
            }
            self.check_board();
        }
        move_count
    }

    fn check_board(&self) {
        let totals = self.board.loads.iter().map(|it| it.load(Ordering::Relaxed));
        let expected = self.sum_by_shard(|it| it.weight.borrow().load);
        assert_eq!(Vec::from_iter(totals), expected);
    }

    fn sum_by_shard(&self, value: impl Fn(&Client) -> u64) -> Vec<u64> {
        let mut sums = vec![0; self.balancers.len()];
        for client in &self.clients {
            sums[client.shard.index()] += value(client);
        }
        sums
    }

    fn counts(&self) -> Vec<u64> {
        self.sum_by_shard(|_| 1)
    }
}

#[test]
fn two_crowded_shards_do_not_choose_the_same_idle_one() {
    let mut model = Model::new(4, 0);
    for shard in [0, 0, 1, 1] {
        model.connect(shard, 100 * MB);
    }
    assert_eq!(model.run(AGREEING_COUNT_MIN - 1), 0);
    assert_eq!(model.run(1), 2);
    assert_eq!(model.counts(), [1; 4]);
    assert_eq!(model.run(100), 0);
    model.clients.clear();
    model.check_board();
}

#[test]
fn a_steady_load_ends_the_moves_with_even_shards() {
    for seed in 0..40 {
        let mut model = Model::crowded(seed, 10 * MB..200 * MB);
        let move_count = model.run(120);
        assert!(move_count <= model.clients.len(), "seed {seed}");
        assert_eq!(model.run(AGREEING_COUNT_MAX), 0, "seed {seed}");
        // Each shard is within a quarter of the lightest one, or has no connection that would fit.
        let rates = model.sum_by_shard(|it| it.rate);
        let lightest = rates.iter().min().unwrap() + HEAVY_MIN;
        for client in &model.clients {
            let rate = rates[client.shard.index()];
            let gap = rate.saturating_sub(lightest);
            let is_settled = gap <= rate / 4 || client.rate >= gap * 3 / 4;
            assert!(is_settled, "seed {seed}: {rates:?}");
        }
    }
}

#[test]
fn noise_moves_fewer_than_one_connection_in_20_in_ten_minutes() {
    let (mut move_count, mut client_count) = (0, 0);
    for seed in 0..20 {
        let mut model = Model::crowded(seed, 10 * MB..200 * MB);
        model.noise_percent = 20;
        model.run(120);
        move_count += model.run(600);
        client_count += model.clients.len();
    }
    assert!(
        move_count < client_count / 20,
        "{move_count} of {client_count}"
    );
}

#[test]
fn light_connections_stay_however_many_share_a_shard() {
    for seed in 0..20 {
        assert_eq!(Model::crowded(seed, 0..HEAVY_MIN).run(60), 0, "seed {seed}");
    }
}

#[test]
fn a_burst_moves_nothing() {
    let mut model = Model::new(2, 0);
    model.connect(0, 0);
    model.connect(0, 0);
    for (rate, seconds) in [(500 * MB, AGREEING_COUNT_MIN - 1), (0, 20)] {
        model.clients.iter_mut().for_each(|it| it.rate = rate);
        assert_eq!(model.run(seconds), 0);
    }
}

#[test]
fn encrypted_bytes_weigh_more() {
    let mut model = Model::new(2, 0);
    model.connect(0, HEAVY_MIN / 2);
    model.connect(0, HEAVY_MIN / 2);
    assert_eq!(model.run(30), 0);
    for client in &model.clients {
        client.weight.borrow_mut().history.is_encrypted = true;
    }
    assert_eq!(model.run(30), 1);
}

#[test]
fn a_connection_that_cannot_move_counts_towards_its_shard() {
    let mut model = Model::new(2, 0);
    model.connect(0, 40 * MB);
    model.connect(0, 60 * MB);
    model.clients[0].may_move = false;
    assert_eq!(model.run(30), 1);
    assert_eq!(model.clients[1].shard, ShardId(1));
}

#[test]
fn a_blocked_shard_gets_no_connection() {
    let mut model = Model::new(2, 0);
    model.connect(1, 0);
    model.run(1);
    model.blocked = Some(ShardId(1));
    model.run(3);
    model.connect(0, 50 * MB);
    model.connect(0, 50 * MB);
    assert_eq!(model.run(30), 0);
    model.blocked = None;
    assert_eq!(model.run(30), 1);
}

#[test]
fn a_pending_move_ends_with_the_load() {
    let mut model = Model::new(2, 0);
    model.connect(0, 50 * MB);
    model.connect(0, 50 * MB);
    let is_pending = |it: &Client| it.weight.borrow().shard() != it.shard;
    (0..AGREEING_COUNT_MIN).for_each(|_| model.sample());
    assert!(model.clients.iter().any(is_pending));
    model.clients.iter_mut().for_each(|it| it.rate = 0);
    (0..10).for_each(|_| model.sample());
    assert!(!model.clients.iter().any(is_pending));
}

/// Folding, spreading and relief change the shards' CPU time, but no connection's traffic.
#[test]
fn moving_partitions_do_not_keep_connections_moving() {
    for seed in 0..20 {
        let mut model = Model::crowded(seed, 10 * MB..200 * MB);
        let mut run_with_folding = |periods: u32| -> usize {
            let period = |_| {
                model.cpu_percents.fill_with(|| model.random.u32(..60));
                model.run(10)
            };
            (0..periods).map(period).sum()
        };
        run_with_folding(60);
        assert_eq!(run_with_folding(40), 0, "seed {seed}");
    }
}

/// Each producer keeps completing streaks that would take it back to the shard of one partition.
#[test]
fn affinity_does_not_undo_a_move_until_the_connection_is_light() {
    for seed in 0..20 {
        let mut model = Model::crowded(seed, 10 * MB..200 * MB);
        let run_with_affinity = |model: &mut Model, seconds: u32| {
            let mut move_count = 0;
            for _ in 0..seconds {
                move_count += model.run(1);
                for client in model.clients.iter_mut().filter(|it| it.shard.0 != 0) {
                    let weight = client.weight.get_mut();
                    if weight.may_follow_partition() && model.random.bool() {
                        weight.assign_to(ShardId(0));
                        client.shard = ShardId(0);
                        move_count += 1;
                    }
                }
            }
            move_count
        };
        run_with_affinity(&mut model, 120);
        assert_eq!(
            run_with_affinity(&mut model, AGREEING_COUNT_MAX),
            0,
            "seed {seed}"
        );
        model.clients.iter_mut().for_each(|it| it.rate = MB / 10);
        run_with_affinity(&mut model, 60);
        assert_eq!(model.counts()[0], model.clients.len() as u64, "seed {seed}");
    }
}

#[test]
fn a_load_that_follows_a_connection_around_moves_it_ever_more_rarely() {
    let mut model = Model::new(2, 0);
    for shard in [0, 1, 0] {
        model.connect(shard, 50 * MB);
    }
    model.clients[0].may_move = false;
    model.clients[1].may_move = false;
    let mut move_count = 0;
    for _ in 0..3_600 {
        let crowded = model.clients[2].shard.index();
        model.clients[crowded].rate = 50 * MB;
        model.clients[1 - crowded].rate = 0;
        move_count += model.run(1);
    }
    assert!((8..=16).contains(&move_count), "{move_count}");
}
