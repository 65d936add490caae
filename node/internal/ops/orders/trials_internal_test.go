package orders

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/rules/trial"
)

var (
	oldBinary = strings.Repeat("0", 64)
	newBinary = strings.Repeat("1", 64)
	onTrial   = trial.Terms{Roll: 2, SHA256: newBinary, Patience: 1}
)

// machine is the disk and the process of node a, which runs the new binary.
type machine struct {
	trial.Process

	terms          trial.Terms
	installed      string
	failedInstalls int // So many installations fail before one succeeds.
}

func (m *machine) Current() trial.Terms { return m.terms }
func (*machine) End() error             { return nil }

func (m *machine) Begin(terms trial.Terms) error {
	m.terms = terms
	return nil
}

func (m *machine) Install(sum string) error { return m.InstallNow(sum) }

func (m *machine) InstallNow(sum string) error {
	if m.failedInstalls > 0 {
		m.failedInstalls--
		return errors.New("no space left on device")
	}
	m.installed = sum
	return nil
}

func (*machine) RunningBinary() (string, error) { return newBinary, nil }

func trialsOf(m *machine, view *meta.View) *Trials {
	return NewTrials(TrialOptions{
		Node: "a", Binaries: m, Process: m, Log: slog.New(slog.DiscardHandler),
		View:  func() *meta.View { return view },
		Fresh: func(context.Context) error { return nil },

		InstalledIsRunning:   func() bool { return false },
		InstalledCannotStart: func(context.Context) bool { return false },
	})
}

func upgradeRoll(status api.RollStatus) *wire.Roll {
	data := fmt.Appendf(nil, `{"trial":{"roll":2,"sha256":%q,"patience":1}}`, newBinary)
	return &wire.Roll{ID: 2, Status: status, Nodes: []wire.RollNode{{Node: "a", Data: data}}}
}

func rollbackRoll(skip string) *wire.Roll {
	plan := fmt.Appendf(nil, `{"options":{"binary":%q,"undoes":2},"nodes":[{"node":"a","skip":%q}]}`, oldBinary, skip)
	return &wire.Roll{ID: 3, Status: api.RollRunning, Plan: plan}
}

func TestJournalDecidesWhichBinaryIsInstalled(t *testing.T) {
	done := upgradeRoll(api.RollDone)
	goesBack := &wire.Roll{ID: 2, Status: api.RollAborted, Report: []byte(`{"goes_back":true}`)}
	for name, x := range map[string]struct {
		changes []*wire.Roll
		want    string
	}{
		"a pause":                   {[]*wire.Roll{upgradeRoll(api.RollPaused)}, oldBinary},
		"the end":                   {[]*wire.Roll{done}, newBinary},
		"an abort":                  {[]*wire.Roll{upgradeRoll(api.RollAborted)}, newBinary},
		"an end for a rollback":     {[]*wire.Roll{goesBack}, oldBinary},
		"a later roll":              {[]*wire.Roll{goesBack, {ID: 3, Status: api.RollDone}}, newBinary},
		"the start of a rollback":   {[]*wire.Roll{done, rollbackRoll("")}, oldBinary},
		"a rollback of other nodes": {[]*wire.Roll{done, rollbackRoll("excluded")}, newBinary},
		"an aborted rollback":       {[]*wire.Roll{done, rollbackRoll(""), {ID: 3, Status: api.RollAborted}}, newBinary},
	} {
		m := &machine{terms: onTrial, installed: oldBinary}
		view := &meta.View{Rolls: []*wire.Roll{{ID: 1, Status: api.RollDone}}}
		trials := trialsOf(m, view)
		for _, change := range x.changes {
			view.Rolls = append(view.Rolls[:change.ID-1], change)
			if err := trials.follow(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if m.installed != x.want || trials.OnTrial() != (x.want == oldBinary) {
			t.Errorf("after %s, %.4s is installed, and the node is on trial: %t", name, m.installed, trials.OnTrial())
		}
	}
}

func TestNodeThatCatchesUpIgnoresARollbackThatHasEnded(t *testing.T) {
	m := &machine{installed: newBinary}
	view := &meta.View{Rolls: []*wire.Roll{rollbackRoll("")}}
	trials := trialsOf(m, view)
	trials.o.Fresh = func(context.Context) error {
		view.Rolls[0].Status = api.RollDone
		return nil
	}
	if err := trials.follow(t.Context()); err != nil || m.installed != newBinary {
		t.Errorf("%.4s is installed: %v", m.installed, err)
	}
}

func TestNodeThatCannotCatchUpObeysNoRollback(t *testing.T) {
	m := &machine{installed: newBinary}
	trials := trialsOf(m, &meta.View{Rolls: []*wire.Roll{rollbackRoll("")}})
	trials.o.Fresh = func(context.Context) error { return errors.New("no quorum") }

	if err := trials.follow(t.Context()); err == nil || m.installed != newBinary {
		t.Errorf("%.4s is installed, and the error is %v", m.installed, err)
	}
}

func TestFailedInstallationIsRepeatedWithoutAChangeOfTheJournal(t *testing.T) {
	for name, x := range map[string]struct {
		machine machine
		roll    *wire.Roll
		want    string
	}{
		"a confirmation": {machine{terms: onTrial, installed: oldBinary}, upgradeRoll(api.RollDone), newBinary},
		"a rollback":     {machine{installed: newBinary}, rollbackRoll(""), oldBinary},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &x.machine
			m.failedInstalls = 2
			trials := trialsOf(m, &meta.View{Rolls: []*wire.Roll{x.roll}})
			trials.o.Changed = func() <-chan struct{} { return nil }
			ctx, cancel := context.WithTimeout(t.Context(), 10*installRetry)
			defer cancel()

			if err := trials.Run(ctx); err != nil || m.installed != x.want {
				t.Errorf("after %s, %.4s is installed: %v", name, m.installed, err)
			}
		})
	}
}

func TestRestartOnTrialLeavesTheOldBinaryInstalled(t *testing.T) {
	m := &machine{installed: oldBinary}

	err := trialsOf(m, &meta.View{}).Switch(newBinary, onTrial)
	if err != nil || m.installed != oldBinary || m.terms != onTrial {
		t.Errorf("%.4s is installed, and the terms are %+v: %v", m.installed, m.terms, err)
	}
}

func TestLateConfirmationDoesNotReplaceTheBinaryOfARestart(t *testing.T) {
	m := &machine{terms: onTrial, installed: oldBinary}
	trials := trialsOf(m, &meta.View{Rolls: []*wire.Roll{upgradeRoll(api.RollDone)}})
	if err := trials.Switch(oldBinary, trial.Terms{}); err != nil {
		t.Fatal(err)
	}

	if err := trials.follow(t.Context()); err != nil || m.installed != oldBinary {
		t.Errorf("%.4s is installed: %v", m.installed, err)
	}
}

func TestOnlyARollThatAsksForItBeginsATrial(t *testing.T) {
	view := &meta.View{Rolls: []*wire.Roll{{ID: 1, Nodes: []wire.RollNode{{Node: "a", Data: []byte(`{}`)}}}, upgradeRoll(api.RollRunning)}}
	for name, x := range map[string]struct {
		order         api.NodeOrder
		current, want trial.Terms
	}{
		"a roll":                   {order: api.NodeOrder{Roll: 2, Binary: newBinary}, want: onTrial},
		"an older command's roll":  {order: api.NodeOrder{Roll: 1, Binary: newBinary}},
		"no roll":                  {order: api.NodeOrder{Binary: newBinary}, current: onTrial},
		"a plain restart on trial": {current: onTrial, want: onTrial},
	} {
		if binary, terms := trialsOf(&machine{terms: x.current}, view).Target(x.order); binary != newBinary || terms != x.want {
			t.Errorf("%s leads to %.4s with %+v", name, binary, terms)
		}
	}
}

func TestFailedBinaryIsInstalledOnlyIfTheOldOneCannotStart(t *testing.T) {
	rejected := &wire.Roll{ID: 2, Status: api.RollAborted, Report: []byte(`{"goes_back":true,"failed":true}`)}
	for name, x := range map[string]struct {
		rolls       []*wire.Roll
		oldIsBroken bool
		want        string
	}{
		"a later roll has ended":       {[]*wire.Roll{rejected, {ID: 3, Status: api.RollDone}}, false, oldBinary},
		"the old binary is broken":     {[]*wire.Roll{rejected}, true, newBinary},
		"the trial is not over":        {[]*wire.Roll{upgradeRoll(api.RollPaused)}, true, oldBinary},
		"the node has yet to catch up": {[]*wire.Roll{{ID: 1, Status: api.RollDone}}, true, oldBinary},
	} {
		m := &machine{terms: onTrial, installed: oldBinary}
		trials := trialsOf(m, &meta.View{Rolls: x.rolls})
		trials.o.InstalledCannotStart = func(context.Context) bool { return x.oldIsBroken }

		if err := trials.follow(t.Context()); err != nil || m.installed != x.want {
			t.Errorf("%s: %.4s is installed: %v", name, m.installed, err)
		}
	}
}

func TestRollbackInstallsTheNodesOwnBinary(t *testing.T) {
	hotfix := strings.Repeat("2", 64)
	rollback := rollbackRoll("")
	rollback.Plan = fmt.Appendf(nil, `{"options":{"binary":%q,"undoes":2,"targets":{"a":{"binary":%q}}},"nodes":[{"node":"a"}]}`, oldBinary, hotfix)
	m := &machine{installed: newBinary}

	err := trialsOf(m, &meta.View{Rolls: []*wire.Roll{rollback}}).follow(t.Context())
	if err != nil || m.installed != hotfix {
		t.Errorf("%.4s is installed: %v", m.installed, err)
	}
}

func TestRejectedTrialEndsWithARestartOrWithAnInstallationByHand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rejected := &wire.Roll{ID: 2, Status: api.RollAborted, Report: []byte(`{"goes_back":true,"failed":true}`)}
		trials := trialsOf(&machine{terms: onTrial, installed: oldBinary}, &meta.View{Rolls: []*wire.Roll{rejected}})
		if binary, _ := trials.Target(api.NodeOrder{}); binary != "" {
			t.Errorf("a restart would run %.4s instead of the installed binary", binary)
		}

		installedByHand := time.Now().Add(time.Minute)
		trials.o.InstalledIsRunning = func() bool { return time.Now().After(installedByHand) }
		trials.o.Changed = func() <-chan struct{} { return nil }
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		if err := trials.Run(ctx); err != nil || trials.OnTrial() {
			t.Errorf("the node stays on trial, so finalize would be refused for ever: %v", err)
		}
	})
}
