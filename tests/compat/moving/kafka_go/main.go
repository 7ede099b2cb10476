// Writes and reads numbers with kafka-go, for mirror_applications.
//
//	kafka-go write BROKERS TOPIC FIRST LAST
//	kafka-go read BROKERS TOPIC LAST    prints the offset and value of each message, as a group
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func number(text string) int {
	value, err := strconv.Atoi(text)
	check(err)
	return value
}

func write(ctx context.Context, brokers []string, topic string, first, last int) {
	writer := kafka.Writer{Addr: kafka.TCP(brokers...), Topic: topic, RequiredAcks: kafka.RequireAll}
	var messages []kafka.Message
	for value := first; value <= last; value++ {
		messages = append(messages, kafka.Message{Value: []byte(strconv.Itoa(value))})
	}
	check(writer.WriteMessages(ctx, messages...))
	check(writer.Close())
}

func read(ctx context.Context, brokers []string, topic, last string) {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: brokers, Topic: topic, GroupID: topic, MaxWait: time.Second,
	})
	for {
		message, err := reader.FetchMessage(ctx)
		check(err)
		fmt.Printf("%d %q\n", message.Offset, message.Value)
		if string(message.Value) == last {
			check(reader.CommitMessages(ctx, message))
			check(reader.Close())
			return
		}
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 80*time.Second)
	defer cancel()
	brokers, topic := strings.Split(os.Args[2], ","), os.Args[3]
	if os.Args[1] == "write" {
		write(ctx, brokers, topic, number(os.Args[4]), number(os.Args[5]))
	} else {
		read(ctx, brokers, topic, os.Args[4])
	}
}
