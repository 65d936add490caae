package delivery

// This file keeps a reload from locking out a peer or a client. A reload also loads the node's authorities, and putting
// its former certificate back does not undo that.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/kit/files"
)

// lockoutsFile lists the admissions that a node has lost in the open roll, one on each line. Without it, a resumed roll
// would take the lockout for the normal state, and go on to the next node.
const lockoutsFile = "lockouts"

func (a admission) String() string { return a.listener.String() + " admits " + a.witness.name }

// checkFilesStillTrust refuses a reload after which a node would no longer trust somebody whom it admits now. Under
// tidal's own authority, the delivery itself writes those files.
func (c *change) checkFilesStillTrust(id string, states []*comparison) error {
	if c.folder.hasAuthority() {
		return nil
	}

	for _, state := range states {
		trusted := slices.Concat(state.installed.bundles...)
		if len(trusted) == 0 || !state.reloadsTrust() {
			continue
		}

		for _, admitted := range c.admitted[id] {
			isOfHolder := slices.ContainsFunc(state.Served, func(address *url.URL) bool { return address.Host == admitted.listener.address.Host })
			if !isOfHolder || !admitted.wasVerified || leadsTo(admitted.witness.chain(), trusted) {
				continue
			}
			return fmt.Errorf("%s, but none of its ca_files trusts %q, so its reload would lock that out; add that authority to %s, "+
				"or name the file that has it in ca_files", admitted, admitted.witness.pair.Leaf.Issuer, state.placeOf(state.CAFiles[0]))
		}
	}
	return nil
}

// noteLockouts records the admissions that a node no longer grants, and returns the first such failure.
func (c *change) noteLockouts(ctx context.Context, id string) error {
	var lost []string
	var firstFailure error
	for _, admitted := range c.admitted[id] {
		if err := admitted.checkStillHolds(ctx); err != nil {
			lost = append(lost, admitted.String())
			firstFailure = cmp.Or(firstFailure, err)
		}
	}

	if firstFailure == nil {
		return nil
	}
	return errors.Join(firstFailure, writePrivateFile(filepath.Join(c.folder.dir, lockoutsFile), []byte(strings.Join(lost, "\n"))))
}

// checkNoLockoutLasts lets the roll go on only when the recorded admissions are back. One whose witness has left the
// recipe no longer counts.
func (c *change) checkNoLockoutLasts(ctx context.Context) error {
	text, err := files.ReadLimited(filepath.Join(c.folder.dir, lockoutsFile), maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	lost := strings.Split(string(text), "\n")
	for _, l := range c.listeners {
		for _, w := range c.witnesses {
			former := admission{listener: l, witness: w}
			if !slices.Contains(lost, former.String()) {
				continue
			}
			if err = former.checkStillHolds(ctx); err != nil {
				return fmt.Errorf("%w; mend that and reload the node, or end the roll with `tidal roll abort` if it is intended", err)
			}
		}
	}
	return c.folder.forgetLockouts()
}

func (f *folder) forgetLockouts() error { return os.RemoveAll(filepath.Join(f.dir, lockoutsFile)) }
