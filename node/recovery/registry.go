//go:build unix

package recovery

import (
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// certificates returns the revocations and the enrolled keys for the new cluster, without which every automatic
// certificate would expire. The survivor adds the trust record and the active issuers from its folder when it starts.
func (p *Plan) certificates() *backup.Certificates {
	v := p.rights
	survivor := p.Survivors[0].Node
	c := &backup.Certificates{Life: int64(v.Trust.Life), Time: time.Now(), PrunedUntil: time.Unix(int64(v.KeyHistory.PrunedUntil), 0)}
	for i := range v.Revoked {
		r := v.Revoked[i].Public()
		// No node could join a survivor whose key is refused, so it replaces that key first.
		r.Deferred = slices.Contains(v.Dependents(&v.Revoked[i]), survivor)
		c.Revoked = append(c.Revoked, r)
	}
	for _, i := range v.Trust.Issuers {
		if i.Retired {
			c.Issuers = append(c.Issuers, api.Issuer{Node: i.Node, Key: i.Key, State: api.IssuerRetired})
		}
	}
	for _, e := range v.Enrolled {
		if e.Key != "" {
			c.Enrolled = append(c.Enrolled, api.Enrolment{Identity: e.Identity, Names: e.Names, PublicKey: e.PublicKey, Life: int64(e.Life)})
		}
	}
	return c
}

// Automatic reports whether the cluster has automatic certificates.
func (p *Plan) Automatic() bool { return p.rights.Automatic() }

// Issues reports whether the first survivor signs automatic certificates.
func (p *Plan) Issues() bool {
	return slices.Contains(p.rights.ReachableSigners(), p.Survivors[0].Node)
}
