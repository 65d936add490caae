package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/sleep"
)

// newID returns a random request id.
func newID() (id api.RequestID) {
	_, _ = rand.Read(id[:]) // never fails
	return id
}

// Propose commits a command to the meta group, and returns its refusal if there is one.
func (md *Metadata) Propose(ctx context.Context, cmd *wire.MetaCommand) error {
	_, err := md.Submit(ctx, cmd)
	return err
}

// Submit is Propose that also returns the answer.
func (md *Metadata) Submit(ctx context.Context, cmd *wire.MetaCommand) (wire.MetaAnswer, error) {
	cmd.ID = newID()
	return md.propose(ctx, cmd)
}

// propose sends a command to the metadata leader, and retries until ctx ends. Commands are
// idempotent, so it also retries after an unknown outcome.
func (md *Metadata) propose(ctx context.Context, cmd *wire.MetaCommand) (wire.MetaAnswer, error) {
	if err := cmd.CheckNodeIDs(md.View().Level); err != nil {
		return wire.MetaAnswer{}, err
	}
	if err := md.checkAllowed(ctx, cmd.Kind); err != nil {
		return wire.MetaAnswer{}, err
	}
	for {
		change := md.changed.Wait()
		a, err := md.proposeOnce(ctx, cmd)
		if err == nil {
			return a, a.Err()
		}
		if code := api.CodeOf(err); code != "" && (&api.Error{Code: code}).Outcome() == api.OutcomeDone {
			return a, err
		}
		if !sleep.OrWake(ctx, 100*time.Millisecond, change) {
			return a, md.unanswered("the meta group did not answer in time, and the change may still take effect", err)
		}
	}
}

// checkAllowed refuses a command above the cluster's feature level. The leader checks that too, but one that
// lacks the level cannot decode the command.
func (md *Metadata) checkAllowed(ctx context.Context, kind wire.MetaKind) error {
	if md.View().Allows(kind) == nil {
		return nil
	}
	if err := md.Fresh(ctx); err != nil {
		return err
	}
	return md.View().Allows(kind)
}

func (md *Metadata) proposeOnce(ctx context.Context, cmd *wire.MetaCommand) (wire.MetaAnswer, error) {
	leader := md.leader()
	switch leader {
	case "":
		return wire.MetaAnswer{}, errors.New("the meta group has no leader")
	case md.o.Node:
		return md.proposeAsLeader(ctx, cmd)
	}
	b, err := encode(cmd)
	if err != nil {
		return wire.MetaAnswer{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if b, err = md.peers.Ask(ctx, leader, wire.MethodPropose, b); err != nil {
		return wire.MetaAnswer{}, err
	}
	return wire.DecodeMetaAnswer(b)
}

// proposeAsLeader validates and commits a command. It fails unless this node is the metadata leader.
func (md *Metadata) proposeAsLeader(ctx context.Context, cmd *wire.MetaCommand) (wire.MetaAnswer, error) {
	if !md.leads() {
		return wire.MetaAnswer{}, md.notMetaLeader()
	}
	if err := md.View().Allows(cmd.Kind); err != nil {
		return wire.MetaAnswer{}, err
	}
	if cmd.Kind.CreatesTable() && len(cmd.Nodes) == 0 {
		nodes, err := md.chooseNodes(cmd)
		if err != nil {
			return wire.MetaAnswer{}, err
		}
		chosen := *cmd
		chosen.Nodes = nodes
		cmd = &chosen
	}
	if cmd.Kind == wire.MetaChangeRoll && cmd.Roll.Action == api.RollTake {
		if err := md.mayTake(&cmd.Roll); err != nil {
			return wire.MetaAnswer{}, err
		}
	}
	if cmd.Kind == wire.MetaReplaceDisk {
		return md.replaceAsLeader(ctx, cmd)
	}
	return md.commit(ctx, cmd)
}

// commit appends a command to the meta group's log and waits for its result.
func (md *Metadata) commit(ctx context.Context, cmd *wire.MetaCommand) (wire.MetaAnswer, error) {
	b, err := encode(cmd)
	if err != nil {
		return wire.MetaAnswer{}, err
	}
	a, err := md.o.Host.Propose(ctx, uint64(api.MetaGroup), cmd.ID, b)
	if err != nil {
		return wire.MetaAnswer{}, apierr.NotReady("the meta group: %s", err.Error())
	}
	answer, ok := a.(*wire.MetaAnswer)
	if !ok {
		return wire.MetaAnswer{}, fmt.Errorf("meta group: an answer of type %T", a)
	}
	return *answer, nil
}

// encode returns the stored form of a command, or a bad-request error if that form does not decode.
// Such an entry would crash every metadata replica at every start.
func encode(cmd *wire.MetaCommand) ([]byte, error) {
	b := wire.AppendMetaCommand(nil, cmd)
	if _, err := wire.DecodeMetaCommand(b); err != nil {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: err.Error()}
	}
	return b, nil
}

func (md *Metadata) notMetaLeader() *api.Error {
	return &api.Error{
		Code: api.CodeStaleOwner, Owner: md.leader(),
		Message: "node " + md.o.Node + " does not lead the meta group",
	}
}

func (md *Metadata) answerPropose(ctx context.Context, payload []byte) ([]byte, error) {
	cmd, err := wire.DecodeMetaCommand(payload)
	if err != nil {
		return nil, err
	}
	a, err := md.proposeAsLeader(ctx, &cmd)
	if err != nil {
		return nil, err
	}
	return wire.AppendMetaAnswer(nil, &a), nil
}
