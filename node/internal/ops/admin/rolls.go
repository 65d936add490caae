package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

// HoldsRoll returns an error unless the epoch holds the roll's lock. The read is linearizable.
func (ad *Admin) HoldsRoll(ctx context.Context, roll, epoch uint64) error {
	if err := ad.cluster.Metadata.Fresh(ctx); err != nil {
		return err
	}
	return holds(ad.cluster.View(), roll, epoch)
}

func holds(v *meta.View, roll, epoch uint64) error {
	r, ok := v.Roll(roll)
	if !ok {
		return &api.Error{Code: api.CodeRollNotFound, Message: fmt.Sprintf("there is no roll %d", roll)}
	}
	if r.Epoch != epoch || r.Status != api.RollRunning {
		stale := meta.StaleEpoch(r, epoch)
		return stale.Err()
	}
	return nil
}

// Rolls lists the recent rolls, newest first. The read is linearizable.
func (ad *Admin) Rolls(ctx context.Context) ([]api.Roll, error) {
	read, err := ad.cluster.Metadata.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	out := []api.Roll{}
	for _, r := range slices.Backward(ad.cluster.View().Rolls) {
		out = append(out, withSilence(briefRoll(r), read))
	}
	return out, nil
}

// Roll describes a roll; id 0 means the newest. The read is linearizable.
func (ad *Admin) Roll(ctx context.Context, id uint64) (api.Roll, error) {
	read, err := ad.cluster.Metadata.Read(ctx, 0)
	if err != nil {
		return api.Roll{}, err
	}
	v := ad.cluster.View()
	if last := v.LastRoll(); id == 0 && last != nil {
		return withSilence(fullRoll(last), read), nil
	}
	r, ok := v.Roll(id)
	if !ok {
		return api.Roll{}, &api.Error{Code: api.CodeRollNotFound, Message: noRoll(id), Hint: "GET /v1/rolls lists the last ones"}
	}
	return withSilence(fullRoll(r), read), nil
}

// withSilence adds the time since a running roll's holder last contacted the metadata leader.
func withSilence(r api.Roll, read wire.MetaRead) api.Roll {
	if r.Status == api.RollRunning && r.Epoch == read.Epoch {
		ms := read.Silent.Milliseconds()
		r.Silent = &ms
	}
	return r
}

func noRoll(id uint64) string {
	if id == 0 {
		return "there was no roll yet in this cluster"
	}
	return fmt.Sprintf("there is no roll %d, or it was forgotten", id)
}

// ChangeRoll applies an action to a roll and returns its new state; id 0 means the newest.
func (ad *Admin) ChangeRoll(ctx context.Context, a api.RollAction, id uint64, ch api.RollChange) (api.Roll, error) {
	if err := ch.Check(a); err != nil {
		return api.Roll{}, err
	}
	if a == api.RollRenew {
		if _, err := ad.cluster.Metadata.Read(ctx, ch.Epoch); err != nil {
			return api.Roll{}, err
		}
		v := ad.cluster.View()
		if err := holds(v, id, ch.Epoch); err != nil {
			return api.Roll{}, err
		}
		r, _ := v.Roll(id)
		return briefRoll(r), nil
	}
	switch {
	case a == api.RollStart:
		id = 0
	case id == 0: // the newest
		r, err := ad.Roll(ctx, 0)
		if err != nil {
			return api.Roll{}, err
		}
		id = r.ID
	}
	answer, err := ad.cluster.Metadata.Submit(ctx, &wire.MetaCommand{Kind: wire.MetaChangeRoll, Roll: wire.RollCommand{
		Action: a, Roll: id, At: time.Now().UnixMilli(), Force: ch.Force, Epoch: ch.Epoch, By: ch.By,
		Node: ch.Node, State: ch.State, Note: ch.Note, Status: ch.Status, Ask: ch.Ask, Why: ch.Why, Data: ch.Data,
	}})
	if err != nil {
		return api.Roll{}, err
	}
	if err = ad.cluster.Metadata.Fresh(ctx); err != nil {
		return api.Roll{}, err
	}
	r, ok := ad.cluster.View().Roll(answer.Roll)
	if !ok {
		return api.Roll{}, &api.Error{Code: api.CodeRollNotFound, Message: noRoll(answer.Roll)}
	}
	if a == api.RollStart || a == api.RollTake {
		// The caller must not mistake a later holder's epoch for its own.
		if r.Epoch != answer.Epoch {
			stale := meta.StaleEpoch(r, answer.Epoch)
			return api.Roll{}, stale.Err()
		}
		return fullRoll(r), nil
	}
	return briefRoll(r), nil
}

func briefRoll(r *wire.Roll) api.Roll {
	return api.Roll{
		ID: r.ID, Epoch: r.Epoch, By: r.By, Status: r.Status, Ask: r.Ask, Why: r.Why,
		Began: time.UnixMilli(r.Began).UTC(), Changed: time.UnixMilli(r.Changed).UTC(),
	}
}

func fullRoll(r *wire.Roll) api.Roll {
	out := briefRoll(r)
	out.Plan = r.Plan
	out.Report = r.Report
	for _, n := range r.Nodes {
		node := api.RollNode{Node: n.Node, State: n.State, Note: n.Note, Data: n.Data, Steps: []api.RollStep{}}
		for _, s := range n.Steps {
			node.Steps = append(node.Steps, api.RollStep{State: s.State, At: time.UnixMilli(s.At).UTC()})
		}
		out.Nodes = append(out.Nodes, node)
	}
	return out
}
