package revocation

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/standing"
	"tidal/roll/contexts"
)

// revokeTimeout is the time limit for a node to learn of a revocation.
const revokeTimeout = 10 * time.Second

// keyLevel is the feature level from which a cluster stores revoked keys.
const keyLevel = 3

// Operator is the person who revokes. The word of a confirmation is what that person must type.
type Operator interface {
	phrase.Notes

	// Confirm returns an error unless the operator agrees to a change.
	Confirm(change, word string) error
	// ConfirmPermanent announces a change that cannot be undone, and asks only if the operator is at a terminal.
	ConfirmPermanent(change, word string) error
}

// Request describes what `tidal certs revoke` is to revoke.
type Request struct {
	Operator Operator
	Target   contexts.Target
	Argument string // a file, a serial number, the id of an enrolment, or the name of a node or client
	Dir      string // of the certificates; "": that of the file, or of the target's bundle
	Reason   string

	SerialOnly   bool // Other certificates of the same key stay valid.
	OnlyReplaced bool // Of a holder's certificates, only those with a former key, role or host name are revoked.
	Force        bool // Even a certificate that a live node or this command uses is revoked.
}

// renewingDir returns the certificate directory in which a certificate would be renewed. Its first
// choice is given, the value of --dir. Next is the certificate directory that contains file, and
// last the one with the trust bundle of t. It returns "" if there is none on this machine.
func renewingDir(given, file string, t contexts.Target) (string, error) {
	if given != "" {
		_, err := pki.ReadCert(authority.RootFile(given))
		return given, fault.WithHint(err, "name the directory from tidal certs gen, which contains the authority")
	}
	if _, err := os.Stat(file); err == nil {
		if dir := filepath.Join(filepath.Dir(file), "..", ".."); authority.IsIn(dir) {
			return dir, nil
		}
	}
	return authority.DirectoryOf(t), nil
}

// awaitRefused waits until every live node enforces a revocation.
func awaitRefused(ctx context.Context, cl *client.Client, want api.Revocation) error {
	behind := []string{"the node that was asked"}
	for end := time.Now().Add(revokeTimeout); ; {
		list, err := cl.Revoked(ctx)
		if err != nil {
			return fmt.Errorf("list the revoked certificates: %w", err)
		}
		// The answering node may not have applied the revocation yet.
		if slices.ContainsFunc(list, func(r api.Revocation) bool { return r.Key == want.Key && r.Covers(want.Serial, want.Key) }) {
			if behind, err = nodesBehind(ctx, cl, len(list)); err != nil {
				return err
			}
		}

		if len(behind) == 0 {
			return nil
		}
		if time.Now().After(end) {
			return fault.WithHint(fault.WithCode(fault.NotReady, fmt.Errorf("the revocation is committed, but not yet confirmed by %s", strings.Join(behind, ", "))),
				"nodes apply the revocation when they catch up; run the command again to check")
		}
		if !sleep.For(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// nodesBehind returns the live nodes that know fewer than the given number of revocations.
func nodesBehind(ctx context.Context, cl *client.Client, than int) ([]string, error) {
	nodes, err := cl.Nodes(ctx)
	if err != nil {
		return nil, fmt.Errorf("ask the nodes: %w", err)
	}
	var behind []string
	for _, n := range nodes {
		if n.Live && (n.Certificates == nil || n.Certificates.Revoked < uint64(than)) {
			behind = append(behind, "node "+n.Node)
		}
	}
	return behind, nil
}

// RefusalText describes a revocation that every live node enforces.
func RefusalText(r *api.Revocation) string {
	if r.Key == "" {
		return r.Serial + " is refused by every live node"
	}
	return r.Serial + " is refused by every live node, and so is every other certificate of its key"
}

// clientsWith searches the handshakes that the live nodes have recorded, and returns the names of
// the clients that have a matching one. It ignores handshakes whose certificates have expired.
func clientsWith(ctx context.Context, cl *client.Client, matches func(api.Handshake) bool) (clients []string) {
	// The error is ignored, because the result is used only for warnings.
	nodes, _ := authority.AskMembers(ctx, cl)
	for _, n := range nodes {
		for _, h := range n.Handshakes {
			if h.OfClient() && h.NotAfter.After(time.Now()) && matches(h) {
				clients = append(clients, certrules.Holder(h.Identity))
			}
		}
	}
	slices.Sort(clients)
	return slices.Compact(clients)
}

// Record copies the revocations of a cluster into its directory, if this machine has that. givenDir and argument are
// those of a Request, and may be empty. The revocations are in force either way, so a failure is a warning.
func Record(ctx context.Context, notes phrase.Notes, target contexts.Target, givenDir, argument string) {
	dir, _ := renewingDir(givenDir, argument, target) // The revocation has already used this directory.
	if dir == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, standing.AskTimeout)
	defer cancel()

	cl, err := target.Connect()
	if err == nil {
		defer cl.Close()
		err = authority.RecordRevocations(ctx, cl, dir)
	}
	if err != nil {
		notes.Notef("warning: %s may lack a revocation, which the restore of an earlier backup would then undo: %v", dir, err)
	}
}
