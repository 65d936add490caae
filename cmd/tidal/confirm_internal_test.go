package main

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/kit/fault"
)

// cancelAtPrompt is a writer that cancels a context when it receives the confirmation prompt.
type cancelAtPrompt struct {
	bytes.Buffer

	cancel context.CancelFunc
}

func (a *cancelAtPrompt) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("to go on:")) {
		a.cancel()
	}
	return a.Buffer.Write(p)
}

// A signal at the prompt ends the command without a change, even if
// the answer follows.
func TestSignalAtPromptChangesNothing(t *testing.T) {
	silent, end := io.Pipe()
	defer end.Close()
	for name, x := range map[string]struct {
		line  string
		stdin io.Reader
	}{
		"nobody answers":       {"tables remove t", silent},
		"it is answered too":   {"tables remove t", strings.NewReader("t\n")},
		"a disk is given up":   {"node replace b", silent},
		"with the right word":  {"node replace b", strings.NewReader("b\n")},
		"the input ends there": {"node replace b", strings.NewReader("")},
	} {
		node := newFakeNode(t)
		ctx, cancel := context.WithCancel(t.Context())
		talk := &cancelAtPrompt{cancel: cancel}
		code := make(chan int, 1)
		go func() {
			words := append([]string{"tidal"}, strings.Fields(x.line)...)
			code <- run(ctx, append(words, "--endpoint", node.URL), x.stdin, io.Discard, talk, func(string) (string, bool) { return "", false })
		}()
		select {
		case got := <-code:
			if got != int(fault.Interrupted) || !strings.Contains(talk.String(), "tidal: interrupted before it was confirmed: nothing was done\n") {
				t.Errorf("%s: exit code %d:\n%s", name, got, talk)
			}
		case <-time.After(20 * time.Second):
			t.Fatalf("%s: it keeps prompting", name)
		}
		if i := slices.IndexFunc(node.asked, func(s string) bool { return !strings.HasPrefix(s, "GET ") }); i >= 0 {
			t.Errorf("%s: asked for %s", name, node.asked[i])
		}
	}
}
