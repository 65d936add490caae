package registry

import (
	"context"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/pki/certrules"
)

// RestoreKey enrols a key without a token, unless it is revoked or its node has another.
func (s *Service) RestoreKey(ctx context.Context, e api.Enrolment) error {
	entry, err := s.restoredEntry(&e)
	if err != nil {
		return err
	}
	return s.propose(ctx, wire.RegistryCommand{Action: wire.RegistryRestore, Entry: entry})
}

func (s *Service) restoredEntry(e *api.Enrolment) (wire.Enrolment, error) {
	if _, err := s.checkHolder(e.Identity, e.Life); err != nil {
		return wire.Enrolment{}, err
	}
	if err := checkKey(e.PublicKey); err != nil {
		return wire.Enrolment{}, apierr.BadRequest("the public key of %s: %v", e.Identity, err)
	}
	names, err := normalNames(e.Names)
	if err != nil {
		return wire.Enrolment{}, err
	}
	key := certrules.Fingerprint(e.PublicKey)
	return wire.Enrolment{ID: key, Identity: e.Identity, Names: names, PublicKey: e.PublicKey, Key: key, Life: uint64(e.Life), Used: unix(s.o.Folder.Now())}, nil
}

// RestorePast merges entries of an earlier registry, and returns once the members enforce its revocations.
func (s *Service) RestorePast(ctx context.Context, p api.PastRegistry) error {
	past, err := s.pastOf(&p)
	if err != nil {
		return err
	}
	if err = s.o.Metadata.Fresh(ctx); err != nil {
		return err
	}
	v := s.o.Metadata.View()
	if err = v.Allows(wire.MetaKeys); err != nil {
		return err
	}
	// Without its certificate on record, a member could be cut off.
	unknown := slices.DeleteFunc(v.Unpresented(), func(node string) bool { return !v.Live(node) })
	if s.o.Keys != nil && len(unknown) > 0 {
		return s.notReady("waits for %s to record their certificates", strings.Join(unknown, ", "))
	}
	if err = s.proposeKeys(ctx, wire.KeysCommand{Action: wire.KeysMerge, Past: past}); err != nil {
		return err
	}
	s.o.Spread(ctx)
	return nil
}

func (s *Service) pastOf(p *api.PastRegistry) (wire.Past, error) {
	if n := len(p.Revoked) + len(p.Issuers) + len(p.Enrolled); n > api.MaxPastEntries {
		return wire.Past{}, apierr.BadRequest("the body has %d entries, and the limit is %d", n, api.MaxPastEntries)
	}
	if p.Life != 0 {
		if err := checkLife(p.Life); err != nil {
			return wire.Past{}, err
		}
	}
	// A time in the future would keep the keys of every later backup out.
	past := wire.Past{Time: max(unix(p.Time), 1), PrunedUntil: min(unix(p.PrunedUntil), unix(s.o.Folder.Now())), Life: uint64(p.Life)}
	for _, r := range p.Revoked {
		if err := r.Check(); err != nil {
			return wire.Past{}, err
		}
		r.Life = min(r.Life, maxLife)
		past.Revoked = append(past.Revoked, wire.RevocationOf(r))
	}
	for _, i := range p.Issuers {
		if key := (api.Revocation{Key: i.Key}); key.Check() != nil || api.CheckNode(i.Node) != nil {
			return wire.Past{}, apierr.BadRequest("an issuer needs the id of its node and the fingerprint of its key")
		}
		past.Issuers = append(past.Issuers, wire.Issuer{Node: i.Node, Key: i.Key, Retired: i.State == api.IssuerRetired})
	}
	for i := range p.Enrolled {
		entry, err := s.restoredEntry(&p.Enrolled[i])
		if err != nil {
			return wire.Past{}, err
		}
		past.Enrolled = append(past.Enrolled, entry)
	}
	return past, nil
}
