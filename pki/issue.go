package pki

import (
	"context"
	"net/netip"
	"strings"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki/certrules"
)

// Scope is the set of names that a new authority may sign, besides its cluster's identities,
// localhost and all addresses.
type Scope struct {
	// Allow lists the permitted domains. IP addresses and networks in it are ignored.
	Allow []string
	// Nodes lists the host names of the first nodes. Their parent domains are permitted, as in Gen.
	Nodes []string
	// AnyName permits every host name. Allow must then be empty.
	AnyName bool
}

// InitCA creates an authority and its trust bundle, without leaves. It keeps an existing authority
// of the same cluster.
func InitCA(ctx context.Context, dir, cluster string, s Scope, now time.Time) (Report, error) {
	if err := CheckCluster(cluster); err != nil {
		return Report{}, err
	}
	sc, err := s.parse()
	if err != nil {
		return Report{}, err
	}
	if err = makeDir(dir); err != nil {
		return Report{}, err
	}
	r := newRun(ctx, directory{path: dir}, Plan{Cluster: cluster}, now)
	r.scope = sc
	return r.work(r.prepareRoot, r.prepareIntermediate, r.prepareBundle)
}

func (s Scope) parse() (scope, error) {
	if s.AnyName {
		if len(s.Allow) > 0 {
			return scope{}, usage("give one of the two", "an authority cannot allow every name and also have a list of names")
		}
		return scope{anyName: true}, nil
	}

	var out scope
	for _, a := range s.Allow {
		if _, err := netip.ParsePrefix(a); err == nil {
			continue
		}
		n, err := ParseName(a)
		if err != nil {
			return scope{}, err
		}
		if n.DNS != "" {
			out.leaves = append(out.leaves, leaf{within: []string{strings.TrimPrefix(n.DNS, "*.")}})
		}
	}

	for _, text := range s.Nodes {
		n, err := ParseName(text)
		if err != nil {
			return scope{}, err
		}
		out.leaves = append(out.leaves, leaf{names: []Name{n}})
	}
	return out, nil
}

// Issue creates the missing keys and certificates of the plan's nodes and clients. Unlike Gen, it
// creates no authority and no admin. The plan's cluster defaults to the authority's.
func Issue(ctx context.Context, dir string, p Plan, now time.Time) (Report, error) {
	var err error
	if p.Cluster, err = clusterOf(dir, p.Cluster); err != nil {
		return Report{}, err
	}
	if n := len(p.Nodes) + len(p.Clients); n == 0 || n > maxNodes {
		return Report{}, usage("", "%d certificates are asked for, and 1 to %d can be made at once", n, maxNodes)
	}
	leaves, err := p.leaves()
	if err != nil {
		return Report{}, err
	}
	r := newRun(ctx, directory{path: dir}, p, now)
	r.leaves = leaves
	return r.work(r.prepareRoot, r.prepareIntermediate, r.prepareBundle, r.prepareLeaves)
}

// clusterOf returns the name of the cluster to which the authority in dir belongs. If the argument
// asked is not empty, it must equal that name.
func clusterOf(dir, asked string) (string, error) {
	d := directory{path: dir}
	there, err := d.exists(rootCert)
	if err != nil {
		return "", err
	}
	if !there {
		return "", badFile(d.join(rootCert), "tidal certs ca init makes an authority, and tidal certs gen one with all that nodes need", "there is no authority")
	}
	certs, err := readCerts(d.join(rootCert))
	if err != nil {
		return "", err
	}
	cluster := certrules.SignsFor(certs[0])
	if cluster == "" {
		return "", foreignRoot(d.join(rootCert))
	}
	if asked != "" && asked != cluster {
		return "", &Error{
			Code:    fault.Refused,
			Hint:    "give that cluster's name, or another --dir",
			Message: d.join(rootCert) + " is the authority of cluster " + cluster + ", and certificates of cluster " + asked + " are asked for",
		}
	}
	return cluster, nil
}

func foreignRoot(path string) error {
	return badFile(path, "have that authority sign the requests from tidal certs csr: see docs/reference/certificates.md",
		"is a root that tidal did not create, and tidal certs signs only under its own")
}
