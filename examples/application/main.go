package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"tidal/node/client"
	"tidal/pki"
)

func main() {
	endpoints := flag.String("endpoints", "", "URLs of nodes, with commas")
	certs := flag.String("certs", "", "folder that `tidal certs gen` or `tidal dev` made")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, strings.Split(*endpoints, ","), *certs, flag.Arg(0), flag.Arg(1))
	failed := ctx.Err() == nil
	stop()
	if failed {
		fmt.Fprintln(os.Stderr, "application:", err)
		os.Exit(1)
	}
}

// run runs a recipe until it fails or ctx ends.
func run(ctx context.Context, endpoints []string, certs, recipe, name string) error {
	keys, err := pki.LoadClient(pki.ClientFiles(certs, "admin"), time.Now())
	if err != nil {
		return err
	}
	c, err := client.New(client.Options{Endpoints: endpoints, TLS: keys.ClientTLS(time.Minute)})
	if err != nil {
		return err
	}
	defer c.Close()
	switch recipe {
	case "config":
		return watchConfig(ctx, c, func(config map[string]string) { _ = json.NewEncoder(os.Stdout).Encode(config) })
	case "leader":
		return lead(ctx, c, name)
	case "session":
		return register(ctx, c, name)
	case "worker":
		return work(ctx, c, bytes.ToUpper)
	}
	return errors.New("the recipes are config, leader, session and worker")
}
