package serve

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/config"
)

// dataOfStoppedNode runs a single node until it is ready, and returns its data directory.
func dataOfStoppedNode(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	dir := t.TempDir()
	loaded, err := config.Load(config.Sources{
		Single: true,
		Env:    environment(),
		Flag:   environment("node-data="+dir, "node-listen="+listener.Addr().String(), "node-drain-delay=0s"),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	err = node.Run(ctx, nil, node.Options{
		Config:  loaded.Config,
		Version: "test",
		Levels:  node.Levels(),
		Log:     slog.New(slog.DiscardHandler),
		Listen:  func(context.Context, string, string) (net.Listener, error) { return listener, nil },
		Dial:    new(net.Dialer).DialContext,
		Notice: func(notice node.Notice) {
			if notice == node.NoticeReady {
				stop()
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestDebugLogListsTheSelectedEntries(t *testing.T) {
	type entry struct {
		Index int `json:"index"`
	}
	dir := dataOfStoppedNode(t)
	list := func(flags ...string) (entries []entry) {
		var output bytes.Buffer
		sh := console.App{Stdout: &output, Stderr: t.Output(), Env: environment()}
		program := &cli.App{Commands: DebugCommands(sh)}
		words := append([]string{"debug", "log", "--data", dir, "-o", "json"}, flags...)
		if err := program.RunContext(t.Context(), words); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(output.Bytes(), &entries); err != nil {
			t.Fatal(err)
		}
		return entries
	}
	all := list()
	if len(all) < 3 {
		t.Fatalf("the log is too short for this test: %v", all)
	}
	if got := list("--from", strconv.Itoa(all[1].Index), "--limit", "1"); !slices.Equal(got, all[1:2]) {
		t.Errorf("got %v, want only the second entry of %v", got, all)
	}
}
