package wire

import (
	"bytes"
	"fmt"
	"time"

	"tidal/node/api"
)

// Method is the operation of a call between nodes. Numbers are on the wire: append only.
type Method byte

// The methods.
const (
	MethodForward      Method = iota + 1 // a row request, to the table's owner
	MethodPropose                        // a meta command, to the meta group's leader
	MethodRenew                          // keep a lease alive
	MethodFormProbe                      // identify a node before the cluster forms
	MethodFormAccept                     // accept the founding list
	MethodProve                          // dial an address and report the node that answers
	MethodAwait                          // wait until the callee can route to a table
	MethodStatus                         // the callee's state
	MethodWithdraw                       // end the caller's lease, if a quorum remains
	MethodJoin                           // admit a node with an empty disk
	MethodRoster                         // the current member list
	MethodReleased                       // wait until the callee routes no table to the caller
	MethodNode                           // an operator's order
	MethodPositions                      // the log positions of all replicas
	MethodRelay                          // a row request, to a node that reaches the table's owner
	MethodMetaRead                       // a linearizable read index of the metadata
	MethodDigest                         // the hash of a replica at the next mark, or a mark
	MethodFound                          // propose a cluster without some of the listed members
	MethodHandOver                       // hand a table over, or pin it on its new owner
	MethodConfs                          // the configurations that replicas of some tables have applied
	MethodUsage                          // free disk space and the sizes of replicas
	MethodWaits                          // what the moves on the callee wait for
	MethodImport                         // MethodForward or MethodRelay, in one byte, and its request, which is an import
	MethodExport                         // a part of an export, for a node that relays it
	MethodFresh                          // wait until the callee acts on all committed changes of the metadata
	MethodAnswerPart                     // the next part of a response that is too large for one reply
	MethodKeyUsage                       // what fills a table, from the callee's replica
	MethodLinks                          // call some members, and name those that answer
	MethodLocalStatus                    // the callee's api.LocalStatus without its tables, in JSON
	MethodRelayOrder                     // a node's id and a MethodNode for it, to a node that reaches it
	MethodSkipSettling                   // end the balancer's pause after the start or stop of a node
)

// ForClient reports whether a method carries a client's rows. The others keep the cluster running, and take
// precedence under overload.
func (m Method) ForClient() bool {
	return m == MethodForward || m == MethodRelay || m == MethodImport || m == MethodExport || m == MethodAnswerPart || m == MethodKeyUsage
}

// OnlyLooks reports whether a call only reads the callee's state, and it or its answer can fill a packet. Neither the
// cluster nor an application's request depends on such a call.
func OnlyLooks(m Method, payload []byte) bool {
	switch m { //nolint:exhaustive // The others keep the cluster running, serve applications, or are small.
	case MethodPositions, MethodLocalStatus, MethodUsage, MethodWaits, MethodKeyUsage, MethodExport:
		return true
	case MethodLinks:
		// A probe is padded with spaces. A question about the callee's own links has their names, and is small.
		return len(bytes.TrimSpace(payload)) == 0
	}
	return false
}

// Call is one call's frame.
type Call struct {
	ID      uint64 // of the call, within its connection
	Method  Method
	Timeout time.Duration // the caller's remaining time; 0: no limit
	Payload []byte
}

// AppendCall appends c. The timeout is relative, in milliseconds rounded up, because the clocks of
// nodes may differ.
func AppendCall(dst []byte, c Call) []byte {
	dst = AppendUvarint(dst, c.ID)
	dst = append(dst, byte(c.Method))
	dst = AppendUvarint(dst, millis(c.Timeout))
	return append(dst, c.Payload...)
}

// DecodeCall is the inverse of AppendCall; the payload aliases b.
func DecodeCall(b []byte) (Call, error) {
	r := NewReader(b)
	c := Call{
		ID:      r.Uvarint("call id"),
		Method:  Method(r.Byte("method")),
		Timeout: r.millis("timeout"),
	}
	c.Payload = r.Rest()
	return c, r.Err()
}

// Reply is the answer to a call: a payload or an error.
type Reply struct {
	ID      uint64 // of the call
	Payload []byte
	Err     *api.Error // nil on success
}

const (
	replyOK     = 0
	replyFailed = 1
)

// AppendReply appends a.
func AppendReply(dst []byte, a Reply) []byte {
	dst = AppendUvarint(dst, a.ID)
	if a.Err != nil {
		return AppendError(append(dst, replyFailed), a.Err)
	}
	return append(append(dst, replyOK), a.Payload...)
}

// DecodeReply is the inverse of AppendReply; the payload aliases b.
func DecodeReply(b []byte) (Reply, error) {
	r := NewReader(b)
	a := Reply{ID: r.Uvarint("call id")}
	switch how := r.Byte("result"); how {
	case replyOK:
		a.Payload = r.Rest()
	case replyFailed:
		if r.Err() != nil {
			break
		}
		var err error
		if a.Err, err = DecodeError(r.Rest()); err != nil {
			return Reply{}, err
		}
	default:
		r.Fail("result", fmt.Sprintf("unknown: %d", how))
	}
	return a, r.Err()
}

// maxMillis keeps a duration from overflowing when it is read; it is 292 years.
const maxMillis = uint64(1<<63-1) / uint64(time.Millisecond)

// millis returns d in milliseconds, rounded up. A negative duration becomes 1, because 0 means no limit.
func millis(d time.Duration) uint64 {
	switch {
	case d == 0:
		return 0
	case d < time.Millisecond:
		return 1
	}
	return uint64((d-1)/time.Millisecond) + 1
}

func (r *Reader) millis(field string) time.Duration {
	n := r.Uvarint(field)
	if n > maxMillis {
		r.Fail(field, fmt.Sprintf("%d ms is too long", n))
		return 0
	}
	return time.Duration(n) * time.Millisecond
}

// Renewal is the metadata leader's reply to a lease grant or renewal: the metadata's frontier.
type Renewal struct {
	Term, Index uint64
}

const renewalFormat = 1

// AppendRenewal appends a renewal.
func AppendRenewal(dst []byte, r Renewal) []byte {
	return AppendUvarint(AppendUvarint(append(dst, renewalFormat), r.Term), r.Index)
}

// DecodeRenewal is the inverse of AppendRenewal. Trailing fields of later releases are ignored.
func DecodeRenewal(b []byte) (Renewal, error) {
	r := NewReader(b)
	r.format("format of a renewal", renewalFormat)
	v := Renewal{Term: r.Uvarint("term of a renewal"), Index: r.Uvarint("index of a renewal")}
	return v, r.Err()
}
