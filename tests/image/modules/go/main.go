// Starts an image, prints its address, and stops it at the end of standard input.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx := context.Background()
	container, err := kafka.Run(ctx, os.Args[1])
	check(err)
	brokers, err := container.Brokers(ctx)
	check(err)
	fmt.Println("bootstrap", brokers[0])
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
	check(container.Terminate(ctx))
}
