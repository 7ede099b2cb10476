package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
)

type transactStep struct {
	Op        string `json:"op"`
	Producer  string `json:"producer"`
	ID        string `json:"id"`
	TimeoutMs int64  `json:"timeout_ms"`
	Input     string `json:"input"`
	Topic     string `json:"topic"`
	Partition int32  `json:"p"`
	Value     string `json:"v"`
	Isolation string `json:"isolation"`
}

type transactor struct {
	Bootstrap   string `json:"bootstrap"`
	OldProtocol bool   `json:"old_protocol"`
	clients     map[string]*kgo.Client
	// The producers that also consume in a group.
	sessions map[string]*kgo.GroupTransactSession
}

type stepResult map[string]any

func (t *transactor) options(more ...kgo.Opt) []kgo.Opt {
	more = append(more, kgo.FetchMaxWait(50*time.Millisecond))
	if t.OldProtocol {
		more = append(more, kgo.MaxVersions(kversion.V2_8_0()))
	}
	return more
}

func (t *transactor) init(ctx context.Context, step transactStep) error {
	options := t.options(
		seeds(t.Bootstrap),
		kgo.TransactionalID(step.ID),
		kgo.TransactionTimeout(time.Duration(step.TimeoutMs)*time.Millisecond),
		kgo.AllowAutoTopicCreation(),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if step.Input == "" {
		client, err := kgo.NewClient(options...)
		if err != nil {
			return err
		}
		t.clients[step.Producer] = client
	} else {
		session, err := kgo.NewGroupTransactSession(
			append(options, kgo.ConsumerGroup(step.ID), kgo.ConsumeTopics(step.Input))...)
		if err != nil {
			return err
		}
		t.sessions[step.Producer], t.clients[step.Producer] = session, session.Client()
	}
	_, _, err := t.clients[step.Producer].ProducerID(ctx)
	return err
}

func (t *transactor) end(ctx context.Context, name string, commit kgo.TransactionEndTry) error {
	session := t.sessions[name]
	if session == nil {
		return t.clients[name].EndTransaction(ctx, commit)
	}
	committed, err := session.End(ctx, commit)
	if err == nil && committed != bool(commit) {
		return errors.New("the session aborted instead of committing")
	}
	return err
}

func (t *transactor) read(ctx context.Context, step transactStep) (stepResult, error) {
	isolation, list := kgo.ReadUncommitted(), (*kadm.Client).ListEndOffsets
	if step.Isolation == "read_committed" {
		isolation, list = kgo.ReadCommitted(), (*kadm.Client).ListCommittedOffsets
	}
	start := map[string]map[int32]kgo.Offset{step.Topic: {step.Partition: kgo.NewOffset().AtStart()}}
	// Control records show the position after an aborted transaction.
	client, err := connect(t.Bootstrap, t.options(
		kgo.ConsumePartitions(start), kgo.FetchIsolationLevel(isolation), kgo.KeepControlRecords())...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ends, err := list(kadm.NewClient(client), ctx, step.Topic)
	if err = errors.Join(err, ends.Error()); err != nil {
		return nil, err
	}
	end, records := ends[step.Topic][step.Partition].Offset, [][]any{}
	for position := int64(0); position < end; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		for _, each := range fetches.Records() {
			position = each.Offset + 1
			if !each.Attrs.IsControl() {
				records = append(records, []any{each.Offset, string(each.Value)})
			}
		}
	}
	return stepResult{"records": records, "end": end}, nil
}

func (t *transactor) run(ctx context.Context, step transactStep) (stepResult, error) {
	client, session := t.clients[step.Producer], t.sessions[step.Producer]
	switch step.Op {
	case "init":
		return stepResult{}, t.init(ctx, step)
	case "begin":
		if session != nil {
			return stepResult{}, session.Begin()
		}
		return stepResult{}, client.BeginTransaction()
	case "send":
		sent := &kgo.Record{Topic: step.Topic, Partition: step.Partition, Value: []byte(step.Value)}
		return stepResult{}, client.ProduceSync(ctx, sent).FirstErr()
	case "consume":
		for {
			fetches := session.PollRecords(ctx, 1)
			if err := fetches.Err(); err != nil {
				return nil, err
			}
			if records := fetches.Records(); len(records) > 0 {
				return stepResult{"v": string(records[0].Value)}, nil
			}
		}
	case "commit", "abort":
		return stepResult{}, t.end(ctx, step.Producer, step.Op == "commit")
	case "read":
		return t.read(ctx, step)
	default:
		return nil, fmt.Errorf("unknown operation %q", step.Op)
	}
}

// transact runs transactional producers step by step. transaction/programs.py describes the
// operations.
func transact(ctx context.Context, in *input) error {
	t := transactor{
		clients:  map[string]*kgo.Client{},
		sessions: map[string]*kgo.GroupTransactSession{},
	}
	if _, err := in.next(&t); err != nil {
		return err
	}
	for {
		var step transactStep
		if more, err := in.next(&step); !more || err != nil {
			return err
		}
		result, err := t.run(ctx, step)
		if err != nil {
			result = stepResult{"error": err.Error()}
		}
		if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
			return err
		}
	}
}
