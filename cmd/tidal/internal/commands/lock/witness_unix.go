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
	// witnessDelay is the time for which the witness waits for a signal after a question of the front. The witness
	// measures it, because on a busy machine it may not run at all for that long.
	witnessDelay = 100 * time.Millisecond
	// witnessPatience is the time after which the front gives up on a witness that is stopped.
	witnessPatience = 2 * time.Second
	// witnessMemory is the age from which a report is not about the front's signal: the kernel merges signals.
	witnessMemory = time.Second
)

// allReported takes the place of a signal on the witness's link. The front sends it as a question, and the witness
// returns it once it has reported the signals that it has got.
const allReported syscall.Signal = 0

// testify is the witness process. Its first report says that it is ready.
func testify(link *os.File) error {
	signals := catchSignals()
	questions := receiveSignals(link)
	sendSignal(link, allReported)

	answersDue := make(chan struct{})
	for {
		select {
		case s := <-signals:
			sendSignal(link, numberOf(s))
		case _, isFrontAlive := <-questions:
			if !isFrontAlive {
				return nil
			}
			time.AfterFunc(witnessDelay, func() { answersDue <- struct{}{} })
		case <-answersDue:
			for len(signals) > 0 {
				sendSignal(link, numberOf(<-signals))
			}
			sendSignal(link, allReported)
		}
	}
}

// witness is the front's handle of the witness process.
type witness struct {
	cmd       exec.Cmd
	link      *os.File
	sightings chan sighting // It closes when the witness has ended.

	// openQuestions can exceed one, because a question stays open if a report has made its answer needless.
	openQuestions int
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
	w.link = link

	reports := receiveSignals(link)
	if _, ready := <-reports; !ready {
		return nil, errors.Join(errors.New(witnessName+" has ended at its start"), w.cmd.Wait())
	}

	go func() {
		defer close(w.sightings)
		for s := range reports {
			w.sightings <- sighting{s, time.Now()}
		}
	}()
	return w, nil
}

// saw reports whether a signal that the front has just got was sent to the whole job.
func (w *witness) saw(s syscall.Signal) bool {
	sendSignal(w.link, allReported)
	w.openQuestions++

	late := time.After(witnessPatience)
	for w.openQuestions > 0 {
		select {
		case seen, isWitnessAlive := <-w.sightings:
			switch {
			case !isWitnessAlive:
				return false
			case seen.signal == allReported:
				w.openQuestions--
			case seen.signal == s && time.Since(seen.at) < witnessMemory:
				return true
			}
		case <-late:
			return false
		}
	}
	return false
}

func (w *witness) dismiss() {
	_ = w.cmd.Process.Kill() // it may have ended
	_ = w.cmd.Wait()         // it was killed
}
