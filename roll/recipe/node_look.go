package recipe

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/node/kit/fault"
	"tidal/roll/clusterview"
	"tidal/roll/recipe/probed"
)

// nodeAnswers is the result of one look at a node.
type nodeAnswers struct {
	node     clusterview.Node
	failures map[probed.Probe]error
	alarm    string // a fault that the profile sees although the node is ready

	// These are fields of system.State.
	nodesNeeded int
	database    *probed.Database
}

// unsupportedMode says why the profile cannot judge the node at all, or returns "".
func (a *nodeAnswers) unsupportedMode() string {
	silence, _ := errors.AsType[noAnswerError](a.failures[probed.Incarnation])
	if unsupported, isUnsupported := errors.AsType[*UnsupportedError](silence.error); isUnsupported {
		return unsupported.Why
	}
	return ""
}

// lookAtNode fills a clusterview.Node from the profile's state of that node and from the recipe's probes.
func (c *Cluster) lookAtNode(ctx context.Context, m *member) nodeAnswers {
	sources := c.sourcesOf(ctx, m.vars)
	answers := nodeAnswers{node: c.nodeBeforeLook(m), failures: map[probed.Probe]error{}}

	answers.node.OutsideQuorum = sources.isOutsideQuorum()

	// The incarnation is asked first. A node that gives none counts as silent, and its other probes do not run.
	incarnation, err := sources.incarnation()
	if err != nil {
		err = c.blameExpiredClientCertificate(err)
		answers.node.Silent = err.Error()
		answers.failures[probed.Incarnation] = cmp.Or(errors.Unwrap(err), err)
		return answers
	}
	answers.node.Incarnation = incarnation
	c.rememberIncarnation(m.id, incarnation)

	answers.addReadiness(sources.checkReady())
	if !c.Config.version.empty() {
		answers.addVersion(sources.version())
	}
	if !c.Config.group.empty() {
		answers.addGroup(sources.group())
	}
	if !c.Config.leader.empty() {
		role := sources.role()
		answers.addRole(role)
		answers.node.Leads = c.countsAsLeader(m.id, role)
	}

	state := sources.stateOfProfile()
	answers.alarm = state.Alarm
	answers.nodesNeeded = state.NodesNeeded
	answers.database = state.Database

	return answers
}

// nodeBeforeLook returns what the recipe and the earlier steps of the roll say about a node.
func (c *Cluster) nodeBeforeLook(m *member) clusterview.Node {
	node := clusterview.Node{ID: m.id, Address: m.vars["host"], Zone: m.zone, Group: m.group}
	// Marking the node as a voter makes the runner wait until the drain has moved its leadership away.
	node.MetaVoter = c.Config.awaitsHandover()
	if !c.Config.leader.empty() {
		node.Role = clusterview.RoleUnknown
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.stateLocked(m.id)
	node.Draining = state.claimed || time.Now().Before(state.restartingUntil)
	if !c.Config.group.empty() {
		node.Group = cmp.Or(state.group, clusterview.GroupUnknown)
	}
	return node
}

// rememberIncarnation also forgets the drain of an earlier incarnation, because a new process is not drained.
func (c *Cluster) rememberIncarnation(id, incarnation string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	state := c.stateLocked(id)
	state.incarnation = incarnation
	if state.drainedAs != incarnation {
		state.drained = false
	}
}

// countsAsLeader remembers a node's answer, and reports whether the node must be taken for a leader. Without an
// answer, the previous one decides. A node that has never answered counts as a leader.
func (c *Cluster) countsAsLeader(id string, role roleAnswer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	state := c.stateLocked(id)
	if role.unknown == nil {
		state.follows = !role.leads
	}
	return !state.follows
}

func (a *nodeAnswers) addReadiness(notReady error) {
	if notReady != nil {
		a.node.Wrong = append(a.node.Wrong, "it is not ready: "+notReady.Error())
		a.failures[probed.Ready] = notReady
	}
}

func (a *nodeAnswers) addVersion(version string, err error) {
	if err != nil {
		a.node.Wrong = append(a.node.Wrong, "its version is not known: "+err.Error())
		a.failures[probed.Version] = err
		return
	}
	a.node.Version = clip.To(version, maxVersion)
}

func (a *nodeAnswers) addGroup(group string, err error) {
	if err != nil {
		a.node.Wrong = append(a.node.Wrong, err.Error())
		a.failures[probed.Group] = err
		return
	}
	a.node.Group = group
}

func (a *nodeAnswers) addRole(role roleAnswer) {
	a.node.SystemRole = role.systemRole
	if role.hasNoSuccessor {
		a.node.MetaVoter = false // The runner would wait for a handover that cannot come.
	}
	if role.probeCannotRun {
		a.node.RoleError = role.unknown.Error()
	}

	switch {
	case role.unknown != nil:
		a.failures[probed.Leader] = role.unknown
	case role.leads:
		a.node.Role = clusterview.RoleLeader
	default:
		a.node.Role = clusterview.RoleFollower
	}
}

// SilentError is returned by View if no node answers.
type SilentError struct {
	Nodes int
	Why   string // error of the first node

	cause silenceCause
}

// NewSilentError returns the error for so many silent nodes. why is the failure of the first one's probe.
func NewSilentError(nodes int, why string) *SilentError {
	return &SilentError{Nodes: nodes, Why: why, cause: causeOfSilence(why)}
}

// silenceCause is the likely reason why a node does not answer.
type silenceCause int

const (
	causeUnknown          silenceCause = iota
	causeExpiredClient                 // The recipe's own certificate has expired.
	causeUntrustedServer               // The node's certificate is of an authority that the recipe does not trust.
	causeUntrustedClient               // The node has refused the client's certificate, or misses one.
	causeServerWantsTLS                // The recipe has no TLS, and the node has.
	causeServerLacksTLS                // The recipe has TLS, and the node has none.
	causeClosedConnection              // The node has accepted the connection, and has closed it without a reason.
)

// causeOfSilence classifies the failure of a probe. It reads the text, because a probe can be another program, such as
// etcdctl, and because gRPC keeps nothing else of a cause.
func causeOfSilence(failure string) silenceCause {
	says := func(text string) bool { return strings.Contains(failure, text) }

	switch {
	case says("the recipe's client certificate has expired"):
		return causeExpiredClient
	case says("certificate signed by unknown authority"):
		return causeUntrustedServer
	case says("tls: bad certificate"), says("tls: certificate required"), says("tls: unknown certificate authority"):
		return causeUntrustedClient
	case says("error reading server preface"), says("HTTP request to an HTTPS server"):
		return causeServerWantsTLS
	case says("handshake failed: EOF"), says("does not look like a TLS handshake"), says("HTTP response to HTTPS client"):
		return causeServerLacksTLS
	case says("broken pipe"), says("connection reset by peer"):
		return causeClosedConnection
	}
	return causeUnknown
}

// Error implements error.
func (e *SilentError) Error() string {
	if e.Nodes == 1 {
		return "the only node does not answer: " + e.Why
	}
	return fmt.Sprintf("none of the %d nodes answers: %s", e.Nodes, e.Why)
}

// ExitCode implements fault.Coded.
func (*SilentError) ExitCode() fault.Code { return fault.Unreachable }

// Advice implements fault.Advised.
func (e *SilentError) Advice() string {
	// A node refuses a certificate of another authority in the same ways as a missing one.
	const ifAlreadySet = "; if these are set already, the nodes may not trust the authority that has signed the client certificate"

	switch e.cause {
	case causeExpiredClient:
		return "replace that file and its key; `tidal certs renew` does so once tls.clients names it, see docs/reference/certificates.md#clients"
	case causeUntrustedServer:
		return "in the operator's file, set the cluster's ca to the authority that signed the nodes' certificates; " +
			"with a built-in profile, `tidal context add NAME --force --ca FILE` does that"
	case causeUntrustedClient:
		return "the nodes want a client certificate that they trust: `tidal context add NAME --force --cert FILE --key FILE`"
	case causeServerWantsTLS:
		return "if the nodes use TLS, run `tidal context add NAME --force --ca FILE`, if needed with --cert and --key" + ifAlreadySet
	case causeServerLacksTLS:
		return "the recipe uses TLS, but the nodes do not answer with TLS; if they run without it, add the context again " +
			"without --ca, --cert and --key: `tidal context add NAME --force --profile SYSTEM --node ID=HOST`; " +
			"that replaces the whole recipe, so name every node, and repeat your other settings"
	case causeClosedConnection:
		// Under TLS 1.3, a client writes before it learns that its certificate is refused, so it often misses that answer.
		return "the nodes accept a connection and then close it, as they do if they want TLS or a client certificate: " +
			"`tidal context add NAME --force --ca FILE --cert FILE --key FILE`" + ifAlreadySet
	case causeUnknown:
	}
	return "do the nodes answer this machine? their addresses are in the operator's file, which `tidal context show NAME` names"
}

// clientCertificates returns the recipe's own certificate, if it has one.
func (c *Cluster) clientCertificates() []tls.Certificate {
	if c.HTTP == nil {
		return nil
	}
	if transport, ok := c.HTTP.Transport.(*http.Transport); ok && transport.TLSClientConfig != nil {
		return transport.TLSClientConfig.Certificates
	}
	return nil
}

// blameExpiredClientCertificate explains a node's silence, if the recipe's own certificate has expired. The
// failure itself rarely shows that: a server that refuses the certificate may only break the connection.
func (c *Cluster) blameExpiredClientCertificate(failure error) error {
	own := c.clientCertificates()
	if len(own) == 0 || own[0].Leaf == nil || time.Now().Before(own[0].Leaf.NotAfter) {
		return failure
	}
	return fmt.Errorf("the recipe's client certificate has expired, so the node may well be serving others: %s was valid until %s (%s)",
		c.getenv("TIDAL_ROLL_CERT"), own[0].Leaf.NotAfter.Format(time.RFC3339), failure.Error())
}
