package main

import (
	"maps"
	"os"
	"testing"
)

// trialWithLog returns a trial whose members have all logged a text.
func trialWithLog(t *testing.T, text string) *trial {
	t.Helper()
	tr := &trial{folder: t.TempDir()}
	for i := range nodes {
		if err := os.WriteFile(tr.path(name(i)+".log"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return tr
}

func TestEtcdOnSinglePortFailsItsTrial(t *testing.T) {
	const log = `{"level":"warn","msg":"Running http and grpc server on single port. This is not recommended for production."}`
	if _, err := trialWithLog(t, log).etcdWarnings(); err == nil {
		t.Error("the warning was accepted")
	}
}

func TestOtherWarningsOfEtcdAreCounted(t *testing.T) {
	got, err := trialWithLog(t, `{"level":"warn","msg":"slow fdatasync"}`+"\nno JSON\n").etcdWarnings()
	want := map[string]int{"slow fdatasync": nodes, "no JSON": nodes}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
