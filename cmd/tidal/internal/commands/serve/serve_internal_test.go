package serve

import (
	"os"
	"syscall"
	"testing"
	"time"
)

// It is the second signal that stops at once. It
// is not parallel, since signals are the whole process's.
func TestSecondSignalStopsAtOnce(t *testing.T) {
	stopNow, done := secondSignal()
	defer done()
	for i := range 2 {
		select {
		case <-stopNow:
			t.Fatalf("stopped after %d signals", i)
		default:
		}
		if err := syscall.Kill(os.Getpid(), []syscall.Signal{syscall.SIGTERM, syscall.SIGINT}[i]); err != nil {
			t.Fatal(err)
		}
	}
	select {
	case <-stopNow:
	case <-time.After(10 * time.Second):
		t.Error("two signals did not stop it")
	}
}
