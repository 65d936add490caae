//go:build unix

package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"tidal/node/kit/fault"
)

func TestSignalEndsTheReadOfASilentPipe(t *testing.T) {
	for _, line := range []string{
		"config check PIPE", "serve --config PIPE", "status", "context list",
		"rows load t PIPE --endpoint http://127.0.0.1:1", "roll stage --binary PIPE --endpoint http://127.0.0.1:1",
	} {
		pipe := filepath.Join(t.TempDir(), "pipe")
		if err := syscall.Mkfifo(pipe, 0o600); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		writer := make(chan *os.File)
		go func() {
			w, _ := os.OpenFile(pipe, os.O_WRONLY, 0) // returns once the command has opened it
			cancel()
			writer <- w
		}()
		env := func(name string) (string, bool) {
			return map[string]string{"TIDAL_CONFIG": pipe}[name], name == "TIDAL_CONFIG"
		}
		args := strings.Fields("tidal " + strings.ReplaceAll(line, "PIPE", pipe))
		if code := run(ctx, args, strings.NewReader(""), io.Discard, io.Discard, env); code != int(fault.Interrupted) {
			t.Errorf("%s: exit code %d", line, code)
		}
		(<-writer).Close()
	}
}
