package registry

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"tidal/node/internal/certs/renew"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/pki"
)

const (
	upkeepTimeout = 5 * time.Second
	// useResolution is the age from which a client's last use is written again.
	useResolution = 30 * 24 * time.Hour
	// maxIdle is the time without a handshake after which a client is not renewed: expiry no longer ends a forgotten one.
	maxIdle = 365 * 24 * time.Hour
	// slowUpkeep is the interval of the chores that look at all clients.
	slowUpkeep = time.Minute
)

// upkeep makes the metadata agree with what the node knows.
type upkeep struct {
	*Service

	revoked int       // number of revocations that have been compared with the registry
	slow    time.Time // last run of the slow chores
	logged  string
}

func (u *upkeep) step(ctx context.Context) {
	h, v := u.holder.Load(), u.o.Metadata.View()
	if h == nil || !u.o.Leased() || v.Allows(wire.MetaRegistry) != nil {
		return
	}
	limited, cancel := context.WithTimeout(ctx, upkeepTimeout)
	defer cancel()
	errs := []error{u.republish(limited, v, h.Record()), u.enrolSelf(limited, v, h), u.dropIssuerKey(limited)}
	if u.o.Metadata.MemberState(u.o.Node).Leads {
		errs = append(errs, u.sweep(limited, v), u.forgetRevoked(limited, v))
	}
	if time.Since(u.slow) >= slowUpkeep {
		u.slow = time.Now()
		u.trimCache()
		errs = append(errs, u.recordUses(limited, v))
	}
	if err := errors.Join(errs...); err != nil && limited.Err() == nil && err.Error() != u.logged {
		u.logged = err.Error()
		u.o.Log.WarnContext(ctx, "the registry of certificates was not updated", "error", err)
	}
}

// republish gives the metadata the node's trust record if it has an older one, none, or a forged one. It has none after
// a recovery and on empty disks.
func (u *upkeep) republish(ctx context.Context, v *meta.View, r *renew.Record) error {
	// A node that has fallen back on files may have the folder of a former authority.
	if bytes.Equal(r.Signed.Record, v.Trust.Signed.Record) || u.outdated(r, v) || !renew.Among(u.o.Keys.Roots())(r.Signer) {
		return nil
	}
	return u.publish(ctx, r)
}

// enrolSelf puts the node's key into the registry, unless it is there.
func (u *upkeep) enrolSelf(ctx context.Context, v *meta.View, h *renew.Holder) error {
	key := pki.KeyFingerprint(h.PublicKey())
	if v.EnrolledKey(key) != nil {
		return nil
	}
	return u.propose(ctx, wire.RegistryCommand{Action: wire.RegistryAdopt, Entry: wire.Enrolment{
		ID: key, Identity: h.Identity(), Names: namesOf(u.o.Keys.Leaf()), PublicKey: h.PublicKey(), Key: key,
	}})
}

func (u *upkeep) sweep(ctx context.Context, v *meta.View) error {
	if !v.NeedsSweep(unix(u.o.Folder.Now())) {
		return nil
	}
	return u.propose(ctx, wire.RegistryCommand{Action: wire.RegistrySweep})
}

// forgetRevoked takes a key out of the registry once it or one of its certificates is revoked. Otherwise its holder
// would get another certificate.
func (u *upkeep) forgetRevoked(ctx context.Context, v *meta.View) error {
	if len(v.Revoked) == u.revoked { // the list only grows
		return nil
	}
	const shared = 16 // digits that pki.NodeIssuer copies from a key's fingerprint to the end of a serial number
	serials := map[string]bool{}
	for _, r := range v.Revoked {
		serials[r.Serial[max(len(r.Serial)-shared, 0):]] = true
	}
	for _, e := range v.Enrolled {
		if e.Key != "" && (v.KeyRevoked(e.Key) || serials[e.Key[:min(len(e.Key), shared)]]) {
			if err := u.propose(ctx, wire.RegistryCommand{Action: wire.RegistryForget, Entry: wire.Enrolment{ID: e.ID}}); err != nil {
				return err
			}
		}
	}
	u.revoked = len(v.Revoked)
	return nil
}

// recordUses writes down which clients have connected since their last recorded use.
func (u *upkeep) recordUses(ctx context.Context, v *meta.View) error {
	last := map[string]time.Time{} // by key
	for _, h := range slices.Backward(u.o.Handshakes(u.o.Folder.Now())) {
		last[h.Key] = h.Last
	}
	for _, e := range v.Enrolled {
		if e.Used != 0 && last[e.Key].Sub(timeOf(e.Used)) >= useResolution {
			use := wire.RegistryCommand{Action: wire.RegistryUse, Entry: wire.Enrolment{ID: e.ID, Used: unix(last[e.Key])}}
			if err := u.propose(ctx, use); err != nil {
				return err
			}
		}
	}
	return nil
}

func (u *upkeep) trimCache() {
	now := u.o.Folder.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.chains, func(_ string, c cachedChain) bool { return !c.fresh(now) })
}
