// Produces with librdkafka. clients.py builds it, and describes its arguments and output.

#include <err.h>
#include <librdkafka/rdkafka.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum {
    STEP_US = 100,
    STEP_COUNT = 1200000,
    PRODUCER_COUNT_MAX = 64,
    // Records between two polls for acknowledgements.
    BURST_COUNT_MAX = 1000,
    IDLE_US = 1000,
    METADATA_TIMEOUT_MS = 60000,
};

// Times are microseconds of the monotonic clock.
static int64_t measured_from, measured_until;
static int64_t counts_by_step[STEP_COUNT];

static int64_t time_us(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return (int64_t)time.tv_sec * 1000000 + time.tv_nsec / 1000;
}

// A record's opaque pointer holds the time at which it was due.
static void on_delivery(rd_kafka_t *client, const rd_kafka_message_t *record, void *unused) {
    (void)client, (void)unused;
    if (record->err) errx(1, "a record failed: %s", rd_kafka_err2str(record->err));
    int64_t now = time_us(CLOCK_MONOTONIC);
    if (now < measured_from || now >= measured_until) return;
    int64_t step = (now - (intptr_t)record->_private) / STEP_US;
    counts_by_step[step < STEP_COUNT ? step : STEP_COUNT - 1]++;
}

struct producer {
    rd_kafka_t *client;
    rd_kafka_topic_t *topic;
};

static struct producer connect_to(const char *address, const char *topic, const char *idempotence) {
    char problem[512];
    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    if (rd_kafka_conf_set(settings, "bootstrap.servers", address, problem, sizeof problem) ||
        rd_kafka_conf_set(settings, "enable.idempotence", idempotence, problem, sizeof problem)) {
        errx(1, "%s", problem);
    }
    rd_kafka_conf_set_dr_msg_cb(settings, on_delivery);
    struct producer it = {};
    it.client = rd_kafka_new(RD_KAFKA_PRODUCER, settings, problem, sizeof problem);
    if (!it.client) errx(1, "%s", problem);
    it.topic = rd_kafka_topic_new(it.client, topic, nullptr);
    const rd_kafka_metadata_t *metadata;
    rd_kafka_resp_err_t error =
        rd_kafka_metadata(it.client, false, it.topic, &metadata, METADATA_TIMEOUT_MS);
    if (error) errx(1, "cannot get the metadata of %s: %s", topic, rd_kafka_err2str(error));
    rd_kafka_metadata_destroy(metadata);
    return it;
}

// Returns false if the producer's queue is full.
static bool send_record(struct producer to, char *value, size_t size, bool is_keyed, int64_t due) {
    int32_t key = random();
    int result = rd_kafka_produce(
        to.topic, RD_KAFKA_PARTITION_UA, 0, value, size, is_keyed ? &key : nullptr,
        is_keyed ? sizeof key : 0, (void *)(intptr_t)due
    );
    if (result == 0) return true;
    if (rd_kafka_last_error() == RD_KAFKA_RESP_ERR__QUEUE_FULL) return false;
    errx(1, "cannot produce: %s", rd_kafka_err2str(rd_kafka_last_error()));
}

int main(int count, char **arguments) {
    if (count != 10) errx(2, "takes the nine arguments that clients.py describes");
    int producer_count = atoi(arguments[3]);
    if (producer_count < 1 || producer_count > PRODUCER_COUNT_MAX) {
        errx(2, "takes 1 to %d producers", PRODUCER_COUNT_MAX);
    }
    bool is_keyed = arguments[4][0] == 't';
    size_t size = atoi(arguments[6]);
    double rate = atof(arguments[7]);
    char *value = malloc(size);
    if (!value) err(1, "cannot allocate a value");
    for (size_t index = 0; index < size; index++) value[index] = 'A' + random() % 26;
    struct producer producers[PRODUCER_COUNT_MAX];
    for (int index = 0; index < producer_count; index++) {
        producers[index] = connect_to(arguments[1], arguments[2], arguments[5]);
    }

    int64_t started = time_us(CLOCK_MONOTONIC), warmup_us = atof(arguments[8]) * 1e6;
    printf("%.6f\n", (time_us(CLOCK_REALTIME) + warmup_us) / 1e6);
    measured_from = started + warmup_us;
    measured_until = measured_from + (int64_t)(atof(arguments[9]) * 1e6);
    int64_t sent_count = 0;
    for (int64_t now = started; now < measured_until; now = time_us(CLOCK_MONOTONIC)) {
        int64_t burst_end = sent_count + BURST_COUNT_MAX;
        for (; sent_count < burst_end; sent_count++) {
            int64_t due = rate > 0 ? started + (int64_t)(sent_count * 1e6 / rate) : now;
            struct producer next = producers[sent_count % producer_count];
            if (due > now || !send_record(next, value, size, is_keyed, due)) break;
        }
        if (sent_count < burst_end) usleep(IDLE_US);
        for (int index = 0; index < producer_count; index++) {
            rd_kafka_poll(producers[index].client, 0);
        }
    }
    for (int step = 0; step < STEP_COUNT; step++) {
        long long record_count = counts_by_step[step];
        if (record_count > 0) printf("%d %lld\n", step * STEP_US, record_count);
    }
    // Closing the clients would wait for their queues.
    _exit(fflush(stdout) ? 1 : 0);
}
