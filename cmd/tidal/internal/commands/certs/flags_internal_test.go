package certs

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/pki"
)

// runCerts runs a subcommand of `tidal certs`, and returns its messages.
func runCerts(ctx context.Context, line string) (string, error) {
	var messages strings.Builder
	sh := console.App{
		Stdout: io.Discard,
		Stderr: &messages,
		Env:    func(string) (string, bool) { return "", false },
	}
	program := &cli.App{Commands: []*cli.Command{Command(sh)}}
	err := program.RunContext(ctx, strings.Fields("tidal certs "+line))
	return messages.String(), err
}

func TestSigningRequestIsReplacedOnlyWithOverwrite(t *testing.T) {
	t.Chdir(t.TempDir())
	const request = "csr --dir certs --cluster prod --node "
	if _, err := runCerts(t.Context(), request+"a=old.example.com"); err != nil {
		t.Fatal(err)
	}
	if _, err := runCerts(t.Context(), request+"a=new.example.com"); err == nil {
		t.Error("a request for another name was accepted without --overwrite")
	}
	if _, err := runCerts(t.Context(), request+"a=new.example.com --overwrite"); err != nil {
		t.Errorf("with --overwrite: %v", err)
	}
}

func TestExportRefusesASecretWithAnExpiredCertificate(t *testing.T) {
	t.Chdir(t.TempDir())
	plan := pki.Plan{Cluster: "prod", Nodes: []pki.Node{{ID: "a"}, {ID: "b"}}, Life: 24 * time.Hour}
	if _, err := pki.Gen(t.Context(), "certs", plan, time.Now().Add(-2*plan.Life)); err != nil {
		t.Fatal(err)
	}
	for _, selection := range []string{"", "--node a", "--client admin"} {
		messages, err := runCerts(t.Context(), "export k8s --dir certs "+selection+" secret")
		if err == nil || !strings.Contains(err.Error(), "would be refused") {
			t.Errorf("%q: want a refusal, got %v:\n%s", selection, err, messages)
		}
	}
}

func TestDaemonWithoutACertificateOrATokenExits(t *testing.T) {
	t.Chdir(t.TempDir())
	// The timeout only ends a daemon that wrongly keeps running.
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if messages, err := runCerts(ctx, "enrol --dir . --daemon"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want an error about the missing certificate:\n%s", err, messages)
	}
}
