package rotation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

// These obstacles come from open connections. A handshake tells nothing about the other processes of its client,
// whereas an open connection shows that one still has its old files.

// reconnectTime is the time within which a client returns after a node has closed its connection.
const reconnectTime = 3 * time.Second

// connectionWatch remembers the connections under the outgoing root. The nodes keep closing those, so
// a single look can fall between a connection and its successor.
type connectionWatch struct {
	firstLook time.Time
	lastOpen  map[string]time.Time // by the identity of a client
}

// outgoingSerials returns the certificates under the root that is about to be removed. The handshakes
// add those that the directory has not logged, such as automatic ones or those from a copy of it.
func (r *Rotation) outgoingSerials(all []*authority.Member) (map[string]bool, error) {
	isUndo := r.state.Phase == api.RotateUndo
	root := r.state.Old
	if isUndo {
		root = r.state.New
	}

	serials := map[string]bool{}
	if !r.lost {
		var err error
		if serials, err = r.files.OldSerials(r.o.Dir, isUndo); err != nil {
			return nil, err
		}
	}
	for _, m := range all {
		for _, h := range m.Handshakes {
			if h.Root == root {
				serials[h.Serial] = true
			}
		}
	}
	return serials, nil
}

// connectedClients returns an obstacle for each client that has a connection with a certificate
// under the outgoing root, or that had one so recently that it may be reconnecting.
func (r *Rotation) connectedClients(all []*authority.Member) ([]string, error) {
	outgoing, err := r.outgoingSerials(all)
	if err != nil {
		return nil, err
	}

	if r.watch.firstLook.IsZero() {
		r.watch.firstLook = time.Now()
	}
	isConnected := map[string]bool{} // by identity
	for _, m := range all {
		for _, conn := range m.Connections {
			if outgoing[conn.Peer] && isClient(conn.Identity) {
				isConnected[conn.Identity] = true
				r.watch.lastOpen[conn.Identity] = time.Now()
			}
		}
	}

	var open []string
	for _, identity := range slices.Sorted(maps.Keys(r.watch.lastOpen)) {
		name := certrules.Holder(identity)
		switch wait := r.waitAfterConnection(identity); {
		case isConnected[identity]:
			open = append(open, "client "+name+" still shows its old certificate on an open connection: "+
				"give each of its processes the current files, and restart those that do not reload them")
		case time.Since(r.watch.lastOpen[identity]) < wait:
			open = append(open, fmt.Sprintf("%.0f s, to see whether client %s reconnects with its old certificate", wait.Seconds(), name))
		}
	}
	if len(open) == 0 && r.isFirstLookRecent() {
		open = append(open, "a moment, to see whether a client reconnects")
	}
	return open, nil
}

// waitAfterConnection returns the time for which a client counts as connected after its last connection.
// That of an admin is short, because this command has just used an old certificate itself.
func (r *Rotation) waitAfterConnection(identity string) time.Duration {
	if r.o.Force || !isApplication(identity) {
		return min(reconnectTime, r.quietTime())
	}
	return r.quietTime()
}

// isFirstLookRecent reports whether this run has not yet watched the connections long enough to rule
// out one that was just closed. A preview looks only once.
func (r *Rotation) isFirstLookRecent() bool {
	return !r.isPreview && time.Since(r.watch.firstLook) < min(reconnectTime, r.quietTime())
}

// connections returns an obstacle for each open connection that has a certificate under the outgoing
// root at either end.
func (r *Rotation) connections(all []*authority.Member) ([]string, error) {
	if r.lost && r.o.Force { // A client of a lost authority cannot renew, and the operator has given it up.
		return nil, nil
	}
	open, err := r.connectedClients(all)
	if err != nil {
		return nil, err
	}
	outgoing, err := r.outgoingSerials(all)
	if err != nil {
		return nil, err
	}

	for _, m := range all {
		for _, conn := range m.Connections {
			count := plural.Count(conn.Count, "connection")
			other := phrase.OrDash(certrules.Holder(conn.Identity))
			switch {
			case outgoing[conn.Peer] && isClient(conn.Identity): // It is listed already.
			case outgoing[conn.Own]:
				open = append(open, fmt.Sprintf("node %s has %s with %s, made with its old certificate", m.Node, count, other))
			case outgoing[conn.Peer]:
				open = append(open, fmt.Sprintf("node %s has %s with %s, which shows its old certificate: it needs its new one", m.Node, count, other))
			}
		}
	}
	return open, nil
}

func isClient(identity string) bool { return strings.Contains(identity, "/role/") }

func isApplication(identity string) bool {
	return isClient(identity) && !strings.Contains(identity, "/role/admin/")
}
