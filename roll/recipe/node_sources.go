package recipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"

	"tidal/roll/internal/system"
)

// nodeSources answers the questions of one look at a node. Each answer comes from the recipe's probe if there is
// one, and otherwise from the profile's state of the node.
type nodeSources struct {
	config *Config
	ask    prober
	// state contacts the node only at its first call, so a recipe that has all probes never needs the profile.
	state func() system.State
}

// sourcesOf returns the sources for one look at the node that has these values.
func (c *Cluster) sourcesOf(ctx context.Context, vars map[string]string) *nodeSources {
	readState := func() system.State { return c.withPlainErrors(c.builtIn().State(ctx, vars["node"])) }
	return &nodeSources{config: c.Config, ask: c.prober(ctx, vars), state: sync.OnceValue(readState)}
}

// withPlainErrors passes the errors of a state through profileError. Of a node that is down it keeps only the
// cause, and its place in the quorum.
func (c *Cluster) withPlainErrors(state system.State) system.State {
	if state.Down != nil {
		return system.State{Down: c.profileError(state.Down), IsOutsideQuorum: state.IsOutsideQuorum}
	}

	state.Incarnation.Err = c.profileError(state.Incarnation.Err)
	state.NotReady = c.profileError(state.NotReady)
	state.Lag.Err = c.profileError(state.Lag.Err)
	return state
}

func (s *nodeSources) incarnation() (string, error) {
	if !s.config.incarnation.builtIn {
		text, err := s.ask(s.config.incarnation)
		return label("boot id", text, err)
	}

	state := s.state()
	if state.Down != nil {
		return "", fmt.Errorf("tidal cannot ask it: %w", state.Down)
	}
	return label("boot id", state.Incarnation.Value, state.Incarnation.Err)
}

// checkReady fails unless the node does its job.
func (s *nodeSources) checkReady() error {
	if !s.config.ready.builtIn {
		_, err := s.ask(s.config.ready)
		return err
	}

	state := s.state()
	return cmp.Or(state.Down, state.NotReady)
}

func (s *nodeSources) version() (string, error) {
	if !s.config.version.builtIn {
		return s.ask(s.config.version)
	}

	state := s.state()
	return state.Version, state.Down
}

func (s *nodeSources) group() (string, error) {
	if !s.config.group.builtIn {
		text, err := s.ask(s.config.group)
		return label("group", text, err)
	}

	state := s.state()
	return label("group", state.Group, state.Down)
}

// roleAnswer says whether a node leads.
type roleAnswer struct {
	leads bool
	// unknown is the reason why the node has said neither yes nor no.
	unknown error
	// probeCannotRun is set if that is a fault of the recipe's probe, and not of the node.
	probeCannotRun bool
	// systemRole is the system's own word for the role. Only a profile knows it.
	systemRole string
	// hasNoSuccessor is set if the profile knows that no node can take over from this leader.
	hasNoSuccessor bool
}

func (s *nodeSources) role() roleAnswer {
	if s.config.leader.builtIn {
		state := s.state()
		return roleAnswer{leads: state.Leads, unknown: state.Down, systemRole: state.Role, hasNoSuccessor: state.HasNoSuccessor}
	}

	_, err := s.ask(s.config.leader)
	if silence, isUnanswered := errors.AsType[noAnswerError](err); isUnanswered {
		return roleAnswer{unknown: err, probeCannotRun: silence.cannotRun}
	}
	return roleAnswer{leads: err == nil}
}

// isOutsideQuorum reports whether the profile does not count the node. A recipe that judges the readiness itself
// counts all nodes.
func (s *nodeSources) isOutsideQuorum() bool {
	return s.config.ready.builtIn && s.state().IsOutsideQuorum
}

// stateOfProfile returns what the profile sees besides the probes' answers, such as an alarm. It is empty for a recipe
// that judges the readiness itself.
func (s *nodeSources) stateOfProfile() system.State {
	if !s.config.ready.builtIn {
		return system.State{}
	}
	return s.state()
}

// lag returns the node's lag, or NaN if it has none.
func (s *nodeSources) lag() (float64, error) {
	if !s.config.lag.builtIn {
		text, err := s.ask(s.config.lag)
		if err != nil {
			return 0, err
		}
		return parseLag(text)
	}

	state := s.state()
	if state.HasNoLag {
		return math.NaN(), nil
	}
	if err := cmp.Or(state.Down, state.Lag.Err); err != nil {
		return 0, err
	}
	return float64(state.Lag.Value), nil
}

// label returns an answer as a single line. It fails if the answer has failed with err, is empty, or is longer than
// maxLabel. The parameter what names the answer in errors.
func label(what, text string, err error) (string, error) {
	switch {
	case err != nil:
		return "", fmt.Errorf("its %s is not known: %w", what, err)
	case text == "" || len(text) > maxLabel:
		return "", fmt.Errorf("its %s has %d bytes: want 1 to %d", what, len(text), maxLabel)
	}
	return strings.Join(strings.Fields(text), " "), nil
}
