//! librdkafka as the producer.
//!
//! The library is loaded at run time, so building `bench` does not need it. kcat cannot serve here,
//! because it has no fixed rate and parses every record from its input.

use std::cell::Cell;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::{null, null_mut};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use nix::libc;

use super::command::ClientArgs;
use super::meter::{Meter, Produced};
use crate::base::interrupt::Interrupt;

const PRODUCER: c_int = 0;
const UNASSIGNED_PARTITION: i32 = -1;
const QUEUE_FULL: c_int = -184;
const METADATA_TIMEOUT_MS: c_int = 30_000;
/// Bounds the wait for the last acknowledgement.
const DELIVERY_TIMEOUT: &str = "delivery.timeout.ms=60000";
/// Records between two reads of the clock.
const BURST_COUNT_MAX: u64 = 256;
const IDLE_TIME: Duration = Duration::from_millis(1);

type Handle = *mut c_void;
/// The second argument is an `rd_kafka_message_t`, whose first field is the error code.
type OnDelivery = unsafe extern "C" fn(Handle, *const c_int, Handle);

/// Declares [`Library`] with the functions `rd_kafka_NAME` of `rdkafka.h`.
macro_rules! library {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        pub(crate) struct Library {
            $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        impl Library {
            pub(crate) fn load() -> Result<Library> {
                // SAFETY: the name is a C string. The library is never unloaded.
                let library = unsafe { libc::dlopen(c"librdkafka.so.1".as_ptr(), libc::RTLD_NOW) };
                ensure!(
                    !library.is_null(),
                    "cannot load librdkafka.so.1; install it, for example with `apt install kcat`"
                );
                Ok(Library {$($name: {
                    let name = CString::new(concat!("rd_kafka_", stringify!($name)))?;
                    // SAFETY: the handle and the name are valid, and the type is the header's.
                    let function: Option<unsafe extern "C" fn($($argument),*) $(-> $result)?> =
                        unsafe { std::mem::transmute_copy(&libc::dlsym(library, name.as_ptr())) };
                    function.with_context(|| format!("librdkafka lacks {name:?}; upgrade it"))?
                },)*})
            }
        }
    };
}

library! {
    version_str() -> *const c_char;
    err2str(c_int) -> *const c_char;
    last_error() -> c_int;
    conf_new() -> Handle;
    conf_set(Handle, *const c_char, *const c_char, *mut c_char, usize) -> c_int;
    conf_set_opaque(Handle, Handle);
    conf_set_dr_msg_cb(Handle, OnDelivery);
    new(c_int, Handle, *mut c_char, usize) -> Handle;
    topic_new(Handle, *const c_char, Handle) -> Handle;
    metadata(Handle, c_int, Handle, *mut Handle, c_int) -> c_int;
    produce(Handle, i32, c_int, *const u8, usize, *const u8, usize, Handle) -> c_int;
    poll(Handle, c_int) -> c_int;
}

/// Updated by the delivery callback, which runs on the thread that polls.
#[derive(Default)]
struct Deliveries {
    count: Cell<u64>,
    error: Cell<c_int>,
}

unsafe extern "C" fn on_delivery(_: Handle, error: *const c_int, deliveries: Handle) {
    // SAFETY: librdkafka passes a valid message, and the pointer that `Producer::connect` set.
    let (error, deliveries) = unsafe { (*error, &*deliveries.cast::<Deliveries>()) };
    deliveries.count.set(deliveries.count.get() + 1);
    if error != 0 {
        deliveries.error.set(error);
    }
}

/// A producer for one topic. The process makes one run, so nothing is freed, and librdkafka can
/// refer to `value` and `deliveries` at any time.
struct Producer {
    library: Library,
    client: Handle,
    topic: Handle,
    value: &'static [u8],
    deliveries: &'static Deliveries,
}

impl Producer {
    /// Creates the producer, and waits until it has the topic's metadata.
    fn connect(args: &ClientArgs, topic: &str) -> Result<Producer> {
        let library = Library::load()?;
        let deliveries: &Deliveries = Box::leak(Box::default());
        let mut buffer: [c_char; 512] = [0; 512];
        let (error, size) = (buffer.as_mut_ptr(), buffer.len());
        let properties = [
            vec![DELIVERY_TIMEOUT.to_owned()],
            args.producer_properties(),
        ]
        .concat();
        let topic = CString::new(topic)?;
        // SAFETY: the strings and the buffer outlive the calls, and handles are checked before use.
        unsafe {
            let config = (library.conf_new)();
            for (key, value) in properties.iter().filter_map(|it| it.split_once('=')) {
                let (key, value) = (CString::new(key)?, CString::new(value)?);
                let code = (library.conf_set)(config, key.as_ptr(), value.as_ptr(), error, size);
                ensure!(code == 0, "librdkafka: {}", text(error));
            }
            (library.conf_set_opaque)(config, std::ptr::from_ref(deliveries).cast_mut().cast());
            (library.conf_set_dr_msg_cb)(config, on_delivery);
            let client = (library.new)(PRODUCER, config, error, size);
            ensure!(!client.is_null(), "librdkafka: {}", text(error));
            let topic = (library.topic_new)(client, topic.as_ptr(), null_mut());
            ensure!(!topic.is_null(), library.error((library.last_error)()));
            let mut metadata = null_mut();
            let code = (library.metadata)(client, 0, topic, &raw mut metadata, METADATA_TIMEOUT_MS);
            ensure!(code == 0, library.error(code));
            Ok(Producer {
                library,
                client,
                topic,
                value: Vec::from_iter((0..args.record_size).map(|it| it as u8)).leak(),
                deliveries,
            })
        }
    }

    /// Queues a record without copying it. Returns `false` if the queue is full.
    fn send(&self, partition: i32) -> Result<bool> {
        let (library, value, size) = (&self.library, self.value.as_ptr(), self.value.len());
        // SAFETY: the topic is valid, and the value is never changed or freed.
        unsafe {
            if (library.produce)(self.topic, partition, 0, value, size, null(), 0, null_mut()) == 0
            {
                return Ok(true);
            }
            let code = (library.last_error)();
            ensure!(code == QUEUE_FULL, library.error(code));
        }
        Ok(false)
    }

    /// Returns the number of acknowledged records. Fails if a delivery has failed.
    fn poll(&self) -> Result<u64> {
        // SAFETY: the client is valid.
        unsafe { (self.library.poll)(self.client, 0) };
        match self.deliveries.error.get() {
            0 => Ok(self.deliveries.count.get()),
            code => Err(self.library.error(code)),
        }
    }
}

impl Library {
    fn error(&self, code: c_int) -> anyhow::Error {
        // SAFETY: the function returns a C string for any code.
        anyhow!("librdkafka: {}", unsafe { text((self.err2str)(code)) })
    }
}

/// # Safety
///
/// `pointer` must point to a C string.
unsafe fn text(pointer: *const c_char) -> String {
    // SAFETY: the caller guarantees it.
    let text = unsafe { CStr::from_ptr(pointer) };
    text.to_string_lossy().into_owned()
}

pub(super) fn produce(args: &ClientArgs, topic: &str, interrupt: &Interrupt) -> Result<Produced> {
    let producer = Producer::connect(args, topic)?;
    let partition = |index: u64| {
        let next = args.spread.then(|| index % u64::from(args.partitions));
        next.map_or(UNASSIGNED_PARTITION, |it| it as i32)
    };
    let (started, mut sent, mut count_max) = (Instant::now(), 0, args.record_count_max());
    let mut warm = None;
    loop {
        ensure!(!interrupt.is_set(), "interrupted");
        let (acknowledged, seconds) = (producer.poll()?, started.elapsed().as_secs_f64());
        if warm.is_none() && seconds >= args.warmup_seconds {
            warm = Some((Meter::start(&args.broker_pid), acknowledged));
        }
        if seconds >= args.warmup_seconds + args.seconds {
            count_max = sent;
        }
        if acknowledged == count_max {
            break;
        }
        let due = args
            .records_per_s()
            .map_or(u64::MAX, |it| (seconds * it as f64) as u64);
        let burst_end = sent + BURST_COUNT_MAX;
        while sent < burst_end.min(due).min(count_max) && producer.send(partition(sent))? {
            sent += 1;
        }
        if sent < burst_end {
            std::thread::sleep(IDLE_TIME);
        }
    }
    let (meter, unmeasured) = warm.unwrap_or_else(|| (Meter::start(&args.broker_pid), sent));
    // SAFETY: the function returns a C string.
    let version = unsafe { text((producer.library.version_str)()) };
    Ok(Produced {
        client: format!("librdkafka {version}"),
        record_count: sent,
        measured: meter.read(sent - unmeasured, args.record_size),
        record_us: None,
    })
}
