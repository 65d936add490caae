package rotation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

// rekeyFile lies in the directory during a rotation that replaces the keys. It holds the new root and a state, so that
// a repeated command neither omits that step nor replaces keys that the operator has handed out.
const rekeyFile = "rekey"

const (
	rekeyAsked = "asked"
	rekeyDone  = "done"
)

// rekeyState returns the state of this rotation's replacement of keys, or "".
func (r *Rotation) rekeyState() string {
	const longest = 100
	text, _ := files.ReadLimited(filepath.Join(r.o.Dir, rekeyFile), longest) // most rotations have none
	state, ours := strings.CutPrefix(strings.TrimSpace(string(text)), r.state.New+" ")
	if !ours {
		return ""
	}
	return state
}

func (r *Rotation) setRekeyState(state string) error {
	return fault.WithCode(fault.Config, files.Replace(filepath.Join(r.o.Dir, rekeyFile), []byte(r.state.New+" "+state+"\n"), files.Private))
}

func (r *Rotation) forgetRekey() error {
	if err := os.Remove(filepath.Join(r.o.Dir, rekeyFile)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// mayRekey refuses the option where the nodes could not follow it.
func (r *Rotation) mayRekey(ctx context.Context) error {
	if !r.o.Rekey || r.auto == nil {
		return nil
	}
	replaces, err := authority.HasKeysLevel(ctx, r.o.Cluster)
	if err != nil || replaces {
		return err
	}
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("nodes replace their keys only from feature level %d", authority.KeysLevel)),
		"upgrade all nodes and run `tidal cluster finalize` (it cannot be undone); or stop one node at a time, and give it a token")
}

// askRekey records the option.
func (r *Rotation) askRekey() error {
	switch {
	case !r.o.Rekey || r.rekeyState() != "":
		return nil
	case r.state.Active() && r.state.Phase != api.RotateTrust:
		return fault.WithHint(fault.WithCode(fault.Refused, errors.New("this rotation has certified the former keys")), "complete it without --rekey, and rotate again with --rekey")
	}
	return r.setRekeyState(rekeyAsked)
}

// rekey replaces the keys, if that is still to do.
func (r *Rotation) rekey(ctx context.Context) error {
	if r.rekeyState() != rekeyAsked {
		return nil
	}
	if err := r.rekeyDirectory(ctx); err != nil {
		return err
	}

	registry, err := authority.ReadRegistry(ctx, r.o.Cluster)
	if err != nil {
		return err
	}

	// The revocation is deferred, so a node goes on working with its key until it has replaced that.
	for _, e := range registry.Enrolled {
		node := api.NodeOf(e.Identity)
		if node == "" || e.Key == "" {
			continue
		}
		if err = r.o.Cluster.Revoke(ctx, api.Revocation{Key: e.Key, Deferred: true, Reason: "key of node " + node + ": replaced in a rotation"}); err != nil {
			return fmt.Errorf("have node %s replace its key: %w", node, err)
		}
	}

	return r.setRekeyState(rekeyDone)
}

// rekeyDirectory replaces the private keys that lie in the directory. Their certificates from the new authority have
// not left it yet.
func (r *Rotation) rekeyDirectory(ctx context.Context) error {
	leaves, err := authority.Leaves(r.o.Dir)
	if err != nil || r.lost {
		return err
	}

	var held []string
	for _, e := range leaves {
		if _, err = os.Stat(filepath.Join(filepath.Dir(e.Path), certrules.KeyFile)); err == nil && e.State != pki.StateRevoked {
			held = append(held, e.Kind+"/"+e.Name)
		}
	}
	if len(held) == 0 {
		return nil
	}

	if _, err = pki.Renew(ctx, r.o.Dir, pki.Renewal{What: held, Rekey: true}, time.Now()); err != nil {
		return err
	}
	r.o.Notes.Notef("these have a new tls.key in %s: %s", r.o.Dir, strings.Join(held, ", "))
	return nil
}

// rekeys reports whether this rotation replaces the keys.
func (r *Rotation) rekeys() bool { return r.o.Rekey || r.rekeyState() != "" }

// keysInUse returns an obstacle for each revoked key that a node has still to replace. With Force it puts the
// revocation of a key into effect unless a node that runs has it.
func (r *Rotation) keysInUse(ctx context.Context, running []*authority.Member) (open []string, _ error) {
	list, err := r.o.Cluster.Revoked(ctx)
	if err != nil {
		return nil, err
	}

	for _, v := range list {
		if !v.Deferred || v.Key == "" {
			continue
		}
		switch i := slices.IndexFunc(running, func(m *authority.Member) bool { return m.Certificates.Key == v.Key }); {
		case i >= 0:
			open = append(open, "node "+running[i].Node+" has still to replace its revoked key: "+renewalState(running[i]))
		case !r.o.Force:
			open = append(open, fmt.Sprintf("the revoked key %.16s (%s) works until all nodes run with others; --force revokes it at once", v.Key, v.Reason))
		default:
			if err = r.o.Cluster.Revoke(ctx, api.Revocation{Key: v.Key, Reason: v.Reason}); err != nil {
				return nil, fmt.Errorf("revoke key %.16s (%s): %w", v.Key, v.Reason, err)
			}
			r.o.Notes.Notef("key %.16s (%s) is revoked: a node that returns with it needs `tidal certs token node ID`", v.Key, v.Reason)
		}
	}
	return open, nil
}

// renewalState says why a node has no new certificate yet.
func renewalState(m *authority.Member) string {
	if m.Renewal == nil {
		return "it has no automatic certificate"
	}
	return cmp.Or(m.Renewal.Problem, m.Renewal.Unsaved, "it is renewing")
}
