package pki

import (
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"strings"
	"time"
)

// leaf is a certificate that the plan asks for.
type leaf struct {
	id     Identity
	names  []Name
	within []string
	life   time.Duration
	serial *big.Int // chosen at random if nil

	noCommonName bool
}

func (l leaf) isNode() bool { return l.id.Node != "" }

func (l leaf) kind() string   { return subjectOf(l.id).kind }
func (l leaf) name() string   { return subjectOf(l.id).name }
func (l leaf) folder() string { return subjectOf(l.id).folder() }

func (l leaf) String() string { return l.kind() + " " + l.name() }

// subjectName returns the certificate's subject. tidal ignores it; other systems, such as
// PostgreSQL, take the common name as the user.
func (l leaf) subjectName() pkix.Name {
	name := l.id.Node
	unit := "node"
	switch {
	case l.id.Node == AnyNode:
		name = "every node of " + l.id.Cluster
	case !l.isNode():
		name = l.id.Name
		unit = l.id.Role
	}
	// If the common name contains a dot, OpenSSL treats it as a host name, and rejects it under the
	// root's name constraints. The suffix keeps it from looking like a host name.
	if strings.Contains(name, ".") {
		name = fmt.Sprintf("%.50s (%s)", name, unit)
	}
	if l.noCommonName {
		name = ""
	}
	return pkix.Name{CommonName: name, OrganizationalUnit: []string{unit}, Organization: []string{l.id.Cluster}}
}
