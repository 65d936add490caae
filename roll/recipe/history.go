package recipe

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
)

// These are the version of a journal's format, the number of rolls that it keeps, and the number of
// steps that it keeps for each node. The limits match those of a tidal cluster.
const (
	journalFormat = 1
	keepRolls     = 20
	keepSteps     = 64
)

// history is the content of a journal: the last rolls, oldest first. Only the newest may hold the
// lock.
type history struct {
	Format int `json:"format"`
	// Write is a random text that changes with each write of a Row. It serves as the operator's
	// heartbeat.
	Write string     `json:"write,omitempty"`
	Rolls []api.Roll `json:"rolls"`
}

func readHistory(text []byte) (*history, error) {
	b := &history{Format: journalFormat}
	if len(text) == 0 {
		return b, nil
	}
	// Limit the number of objects before decoding, because a decoded object may take a hundred
	// times as much memory as its text.
	if bytes.Count(text, []byte("{")) > 200_000 {
		return nil, errors.New("it is not a journal of rolls: it has more than 200,000 objects")
	}
	d := json.NewDecoder(bytes.NewReader(text))
	if err := d.Decode(b); err != nil {
		return nil, fmt.Errorf("it is not a journal of rolls: %w", err)
	}
	if b.Format != journalFormat {
		return nil, fmt.Errorf("it has format %d, and this program knows %d", b.Format, journalFormat)
	}
	return b, nil
}

func (b *history) text() ([]byte, error) {
	text, err := json.MarshalIndent(b, "", " ")
	return append(text, '\n'), err
}

// last returns the newest roll, or nil.
func (b *history) last() *api.Roll {
	if len(b.Rolls) == 0 {
		return nil
	}
	return &b.Rolls[len(b.Rolls)-1]
}

// roll returns the roll with that id, or the newest roll if id is 0.
func (b *history) roll(id uint64) (*api.Roll, error) {
	i := slices.IndexFunc(b.Rolls, func(r api.Roll) bool { return r.ID == id })
	switch {
	case id == 0 && len(b.Rolls) == 0:
		return nil, &api.Error{Code: api.CodeRollNotFound, Message: "there was no roll yet"}
	case id == 0:
		return b.last(), nil
	case i < 0:
		return nil, &api.Error{Code: api.CodeRollNotFound, Message: fmt.Sprintf("there is no roll %d", id)}
	}
	return &b.Rolls[i], nil
}

// list returns all rolls, the newest first, without plans, reports and nodes.
func (b *history) list() []api.Roll {
	out := []api.Roll{}
	for _, r := range slices.Backward(b.Rolls) {
		r.Plan = nil
		r.Report = nil
		r.Nodes = nil
		out = append(out, r)
	}
	return out
}

func refuse(code api.Code, format string, args ...any) error {
	return &api.Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// change applies the action a to the roll with the given id, and returns the updated roll. It
// follows the same rules as the journal of a tidal cluster. holder reports whether the operator who
// holds the lock is alive, and who that is.
func (b *history) change(now time.Time, a api.RollAction, id uint64, c *api.RollChange, holder func() (alive bool, who string)) (api.Roll, error) {
	if err := c.Check(a); err != nil {
		return api.Roll{}, err
	}
	if a == api.RollStart {
		return b.start(now, c, holder)
	}

	r, err := b.roll(id)
	if err != nil {
		return api.Roll{}, err
	}

	// Only the newest roll can be open, so an action on an older one comes too late.
	if r != b.last() {
		return api.Roll{}, refuse(api.CodeConflict, "roll %d is over: roll %d came after it", r.ID, b.last().ID)
	}

	switch a { //nolint:exhaustive // RollStart was handled above
	case api.RollTake:
		err = applyTake(now, r, c, holder)
	case api.RollNote:
		err = applyNote(now, r, c)
	case api.RollEnd:
		err = applyEnd(now, r, c)
	case api.RollAsk:
		err = applyAsk(r, c)
	case api.RollUnlock:
		err = applyUnlock(now, r, c)
	case api.RollRenew:
		err = checkHolder(r, c.Epoch)
	}
	return *r, err
}

func staleEpochError(r *api.Roll, epoch uint64) error {
	return refuse(api.CodeStaleEpoch, "roll %d is %s, and was last taken by %s: the fencing token %d is no longer valid", r.ID, r.Status, r.By, epoch)
}

func checkHolder(r *api.Roll, epoch uint64) error {
	if epoch != r.Epoch || r.Status != api.RollRunning {
		return staleEpochError(r, epoch)
	}
	return nil
}

// lockedError returns the error that refuses a new roll while roll r holds the lock. If r is
// running, the message says whether its operator is alive.
func lockedError(r *api.Roll, holder func() (bool, string)) error {
	text := fmt.Sprintf("roll %d of %s is %s, and only one roll goes on at a time", r.ID, r.By, r.Status)
	if r.Status == api.RollRunning {
		alive, who := holder()
		switch {
		case !alive:
			text += "; its operator is gone (" + who + ")"
		case who != "":
			text += "; its operator is running (" + who + ")"
		}
	}
	return &api.Error{Code: api.CodeRollLocked, Message: text}
}

func (b *history) start(now time.Time, c *api.RollChange, holder func() (bool, string)) (api.Roll, error) {
	r := api.Roll{ID: 1, Epoch: 1, By: c.By, Status: api.RollRunning, Began: now, Changed: now, Plan: c.Data}
	if last := b.last(); last != nil {
		if last.Status.Open() {
			return *last, lockedError(last, holder)
		}
		r.ID = last.ID + 1
		r.Epoch = last.Epoch + 1
	}
	b.Rolls = append(b.Rolls, r)
	b.Rolls = b.Rolls[max(0, len(b.Rolls)-keepRolls):]
	return r, nil
}

func applyTake(now time.Time, r *api.Roll, c *api.RollChange, holder func() (bool, string)) error {
	switch {
	case !r.Status.Open():
		return refuse(api.CodeConflict, "roll %d is %s", r.ID, r.Status)
	case c.Epoch != r.Epoch:
		return staleEpochError(r, c.Epoch)
	case r.Status == api.RollRunning && !c.Force:
		if alive, who := holder(); alive {
			return refuse(api.CodeRollLocked, "roll %d is held by %s, which is still running (%s)", r.ID, r.By, who)
		}
	}
	r.Epoch = r.Epoch + 1
	r.By = c.By
	r.Status = api.RollRunning
	r.Changed = now
	r.Ask = ""
	r.Why = ""
	return nil
}

func applyNote(now time.Time, r *api.Roll, c *api.RollChange) error {
	if err := checkHolder(r, c.Epoch); err != nil {
		return err
	}
	i, known := slices.BinarySearchFunc(r.Nodes, c.Node, func(n api.RollNode, id string) int { return strings.Compare(n.Node, id) })
	if !known {
		r.Nodes = slices.Insert(r.Nodes, i, api.RollNode{Node: c.Node})
	}
	n := &r.Nodes[i]
	if n.State != c.State {
		n.Steps = append(n.Steps, api.RollStep{State: c.State, At: now})
		n.Steps = n.Steps[max(0, len(n.Steps)-keepSteps):]
	}
	n.State = c.State
	n.Note = c.Note
	n.Data = c.Data
	return nil
}

func applyEnd(now time.Time, r *api.Roll, c *api.RollChange) error {
	if c.Epoch != r.Epoch {
		return staleEpochError(r, c.Epoch)
	}
	if r.Status != api.RollRunning {
		return refuse(api.CodeConflict, "roll %d is %s", r.ID, r.Status)
	}
	r.Status = c.Status
	r.Why = c.Why
	r.Report = c.Data
	r.Changed = now
	r.Ask = ""
	return nil
}

func applyAsk(r *api.Roll, c *api.RollChange) error {
	if r.Status != api.RollRunning {
		return refuse(api.CodeConflict, "roll %d is %s: no operator is running", r.ID, r.Status)
	}
	if r.Ask != api.RollAskAbort {
		r.Ask = c.Ask
	}
	return nil
}

func applyUnlock(now time.Time, r *api.Roll, c *api.RollChange) error {
	if !r.Status.Open() {
		return refuse(api.CodeConflict, "roll %d is %s: it holds no lock", r.ID, r.Status)
	}
	r.Epoch = r.Epoch + 1
	r.By = c.By
	r.Status = api.RollAborted
	r.Why = c.Why
	r.Changed = now
	r.Ask = ""
	return nil
}
