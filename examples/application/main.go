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
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"tidal/node/client"
	"tidal/pki"
)

func main() {
	endpoints := flag.String("endpoints", "", "URLs of nodes, with commas")
	certs := flag.String("certs", "", "the folder with the tls.crt, tls.key and bundle.crt of this application; none for plaintext")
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
	c, err := connect(endpoints, certs)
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

// connect uses the application's own certificate. The client renews one that `tidal certs enrol` has put into the folder.
func connect(endpoints []string, certs string) (*client.Client, error) {
	if _, err := os.Stat(filepath.Join(certs, "renewal.json")); err == nil || certs == "" {
		return client.New(client.Options{Endpoints: endpoints, Credentials: certs})
	}

	copies := pki.Files{CA: filepath.Join(certs, "bundle.crt"), Cert: filepath.Join(certs, "tls.crt"), Key: filepath.Join(certs, "tls.key")}
	keys, err := pki.LoadClient(copies, time.Now())
	if err != nil {
		return nil, err
	}
	return client.New(client.Options{Endpoints: endpoints, TLS: keys.ClientTLS(time.Minute)})
}
