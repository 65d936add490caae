//go:build unix

package lock

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"time"
)

const (
	// witnessDelay is the time that the witness has to report a signal.
	witnessDelay = 100 * time.Millisecond
	// witnessMemory is the age from which a report is not about the front's signal: the kernel merges signals.
	witnessMemory = time.Second
)

// testify is the witness process. Its first report, 0, says that it is ready.
func testify(link *os.File) error {
	signals := catchSignals()
	front := receiveSignals(link)
	sendSignal(link, 0)
	for {
		select {
		case s := <-signals:
			sendSignal(link, numberOf(s))
		case <-front:
			return nil
		}
	}
}

// witness is the front's handle of the witness process.
type witness struct {
	cmd       exec.Cmd
	sightings chan sighting
}

type sighting struct {
	signal syscall.Signal
	at     time.Time
}

func startWitness() (*witness, error) {
	w := &witness{sightings: make(chan sighting, signalQueue)}
	link, err := startHelper(&w.cmd, witnessName)
	if err != nil {
		return nil, err
	}
	reports := receiveSignals(link)
	if _, ready := <-reports; !ready {
		return nil, errors.Join(errors.New(witnessName+" has ended at its start"), w.cmd.Wait())
	}
	go func() {
		for s := range reports {
			w.sightings <- sighting{s, time.Now()}
		}
	}()
	return w, nil
}

// saw reports whether a signal that the front has just got was sent to the whole job.
func (w *witness) saw(s syscall.Signal) bool {
	late := time.After(witnessDelay)
	for {
		select {
		case seen := <-w.sightings:
			if seen.signal == s && time.Since(seen.at) < witnessMemory {
				return true
			}
		case <-late:
			return false
		}
	}
}

func (w *witness) dismiss() {
	_ = w.cmd.Process.Kill() // it may have ended
	_ = w.cmd.Wait()         // it was killed
}
