package revocation

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/standing"
	"tidal/roll/contexts"
	"tidal/roll/impact"
)

// SerialOf returns the serial number that an argument names, either in hex or as a certificate
// file. For a file it also returns the certificate.
func SerialOf(arg string) (serial string, cert *x509.Certificate, _ error) {
	serial = strings.ToLower(strings.ReplaceAll(arg, ":", "")) // other programs print colons
	r := api.Revocation{Serial: strings.Repeat("0", max(0, api.MinSerial-len(serial))) + serial}
	if _, err := os.Stat(arg); errors.Is(err, fs.ErrNotExist) && r.Check() == nil {
		if len(serial) < api.MinSerial-authority.DroppedZeros {
			return "", nil, fault.WithHint(fault.Usagef("certs revoke: %q has %d digits: it is not a complete serial number, and would revoke nothing", arg, len(serial)),
				"`tidal certs enrolled` has no such ID either; name the certificate's file, or copy the number from `tidal certs check -o json` or serials.jsonl; pad a number that is really this short with leading zeros to 32 digits")
		}
		return r.Serial, nil, nil
	}

	cert, err := pki.ReadCert(arg)
	if err == nil {
		return pki.Serial(cert), cert, nil
	}
	if holder, isName := authority.ParseHolder(arg); isName && !files.IsFile(arg) && !strings.Contains(arg, ".") {
		return "", nil, fault.WithHint(err, "the selected cluster has no certificate of "+holder.String()+" either; `tidal certs check DIR` and `tidal certs enrolled` list them")
	}
	return "", nil, err
}

// Certificate is the revocation of one certificate, and usually of its key. A revoked key is recorded in the directory of
// certificates, so that it is never signed again.
type Certificate struct {
	Revocation api.Revocation

	request *Request
	cl      *client.Client
	dir     string            // "" if there is none
	cert    *x509.Certificate // nil if only the serial is known
}

// OfCertificate revokes one certificate, and waits until every live node refuses it. serial and cert are the results of
// SerialOf.
func OfCertificate(ctx context.Context, request *Request, serial string, cert *x509.Certificate) (*Certificate, error) {
	cl, err := request.Target.Connect()
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	request.Operator.Notef("cluster %s", request.Target)
	k := &Certificate{Revocation: api.Revocation{Serial: serial, Reason: request.Reason}, request: request, cl: cl, cert: cert}

	// A revocation is permanent, so look for mistakes before the operator is asked.
	if cert != nil && !request.Force {
		if err = refuseForeign(request.Target, request.Argument); err != nil {
			return nil, err
		}
	}
	if err = k.refuseIfInUse(ctx); err != nil {
		return nil, err
	}
	if k.dir, err = renewingDir(request.Dir, request.Argument, request.Target); err != nil {
		return nil, err
	}
	if err = request.Operator.ConfirmPermanent("Certificate "+serial+" will be revoked.", "revoke"); err != nil {
		return nil, err
	}

	if err = k.commit(ctx); err != nil {
		return nil, err
	}
	return k, awaitRefused(ctx, cl, k.Revocation)
}

// NoteStillAccepted tells the user with which other credentials the certificate's holder can still connect.
func (k *Certificate) NoteStillAccepted(ctx context.Context) {
	standing.Note(ctx, k.request.Operator, k.request.Target, k.dir, func(s *standing.Standing) {
		if k.cert != nil && len(k.cert.URIs) > 0 {
			s.NoteStillAccepted(authority.HolderOf(k.cert.URIs[0].String()))
		} else if issued, found := s.Find(k.Revocation.Serial); found {
			s.NoteStillAccepted(issued.Holder())
		}
	})
}

// refuseForeign returns an error if the certificate at path belongs to another cluster or
// authority. The cluster rejects such a certificate anyway, so the operator has probably named the
// wrong file or cluster.
func refuseForeign(t contexts.Target, path string) error {
	if t.CA == "" {
		return nil // a cluster without TLS checks no certificates
	}
	own, err := pki.LoadClient(t.Files(), time.Now())
	if err != nil {
		return err
	}
	why, err := own.Foreign(path)
	if err != nil || why == "" {
		return err
	}
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s: %s: the nodes refuse it already", path, why)),
		"--cluster selects another cluster; --force revokes the certificate here anyway")
}

// refuseIfInUse returns an error if this command or a live node depends on the certificate. If other clients have
// connected with it, it only prints warnings.
func (k *Certificate) refuseIfInUse(ctx context.Context) error {
	serial := k.Revocation.Serial
	force := k.request.Force
	notes := k.request.Operator

	if t := k.request.Target; t.Cert != "" {
		own, err := pki.LoadClient(t.Files(), time.Now())
		switch {
		case err != nil:
			return err
		case slices.ContainsFunc(own.Issuers(), func(i *x509.Certificate) bool { return pki.Serial(i) == serial }):
			return issuerError("the client certificate of this command")
		case pki.Serial(own.Leaf()) == serial && !force:
			return inUseError("this is the client certificate of this command: the cluster would refuse you")
		}
	}

	nodes, err := k.cl.Nodes(ctx)
	if err != nil {
		return fmt.Errorf("list the nodes: %w", err)
	}
	for _, n := range nodes {
		switch {
		case n.Certificates == nil:
			notes.Notef("warning: node %s does not report its certificate: if this is it, the node is cut off", n.Node)
		case slices.Contains(n.Certificates.Issuers, serial):
			return issuerError("the certificate of node " + n.Node)
		case n.Certificates.Serial == serial && !force:
			return inUseError("node %s is live and uses this certificate: it would lose its peers", n.Node)
		case sameKey(serial, n.Certificates.Serial) && !force:
			return inUseError("this is an automatic certificate of node %s, which is live: revoking one revokes its key", n.Node)
		case sameKey(serial, n.Certificates.Serial):
			impact.WarnOfStop(ctx, notes, k.cl, n.Node)
		}
	}

	for _, name := range clientsWith(ctx, k.cl, func(h api.Handshake) bool { return sameKey(serial, h.Serial) }) {
		notes.Notef("warning: client %s has connected with this certificate, and is refused if it still uses it", name)
	}
	return nil
}

// inUseError returns the error for an attempt to revoke a certificate that is in use. Its hint
// mentions that --force overrides the check.
func inUseError(format string, args ...any) error {
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf(format, args...)), "renew it first: tidal certs renew; --force revokes it anyway")
}

// issuerError returns the error for an attempt to revoke an authority that is in use. --force does
// not override it, because the nodes would reject each other, and a revocation is permanent.
func issuerError(what string) error {
	return fault.WithHint(fault.WithCode(fault.Refused, errors.New("this is an authority under which "+what+" was signed: all that it signed would be refused for ever")),
		"tidal certs rotate puts another authority in its place while the cluster serves; --force does not help here")
}

// sameKey reports whether the serial numbers a and b are equal, or belong to two automatic
// certificates for the same key.
func sameKey(a, b string) bool { return a == b || (keyDigits(a) != "" && keyDigits(a) == keyDigits(b)) }

// keyDigits returns the last 16 digits of a serial number. In an automatic certificate, these are
// the first digits of the key's fingerprint.
func keyDigits(serial string) string {
	if len(serial) != api.MinSerial {
		return ""
	}
	return serial[16:]
}

// commit stores the revocation in the cluster. Unless the request is only for the serial, it also revokes the
// certificate's key and records that in the directory. It refuses if the key would stay valid.
func (k *Certificate) commit(ctx context.Context) error {
	var key string
	var err error
	if !k.request.SerialOnly {
		if key, err = k.key(ctx); err != nil {
			return err
		}
	}

	if key != "" {
		level, askErr := k.cl.Level(ctx)
		if askErr != nil {
			return fmt.Errorf("ask for the feature level: %w", askErr)
		}
		if level.Level < keyLevel {
			return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the key would stay valid, because the feature level is %d", level.Level)),
				"run `tidal cluster finalize` first (it cannot be undone); --serial-only revokes this certificate now, and leaves the key valid")
		}
	}

	k.Revocation.Key = key
	if err = k.cl.Revoke(ctx, k.Revocation); err != nil {
		return fmt.Errorf("revoke %s: %w", k.Revocation.Serial, err)
	}
	if key == "" {
		return nil
	}

	if k.dir == "" {
		k.request.Operator.Notef("note: no directory of certificates has recorded the key: if you have one, run the command again with --dir")
		return nil
	}

	if err = pki.RecordRevoked(ctx, k.dir, []string{key}, time.Now()); err != nil {
		return fmt.Errorf("the revocation is committed, but %s has not recorded the key: %w", k.dir, err)
	}
	k.request.Operator.Notef("%s has recorded the key, and never signs it again", k.dir)
	return nil
}

// key returns the fingerprint of the key to revoke, or "" if the serial is enough. It refuses a key
// that is unknown, or that another certificate in use has too.
func (k *Certificate) key(ctx context.Context) (string, error) {
	if k.cert != nil && k.cert.IsCA {
		// Never revoke an authority's key. A renewed intermediate keeps its key, and the nodes do
		// not report that key, so it may still be in use.
		return "", nil
	}

	leaves, err := authority.Leaves(k.dir)
	if err != nil {
		return "", err
	}
	inventory, err := authority.ReadInventory(k.dir)
	if err != nil {
		return "", err
	}

	all, err := authority.AskMembers(ctx, k.cl)
	if err != nil {
		return "", fmt.Errorf("list the nodes: %w", err)
	}

	var key string
	var end time.Time
	if k.cert != nil {
		key = certrules.KeyOf(k.cert)
		end = k.cert.NotAfter
	} else if i := slices.IndexFunc(leaves, func(e pki.Entry) bool { return e.Serial == k.Revocation.Serial }); i >= 0 {
		key = leaves[i].Key
		end = leaves[i].NotAfter
	} else if issued, _ := inventory.Find(k.Revocation.Serial); issued.Key != "" {
		key = issued.Key
		end = issued.NotAfter
	} else {
		return k.keyKnownToCluster(ctx, leaves, all)
	}
	return key, k.checkKeyIsUnused(key, end, leaves, all)
}

// keyKnownToCluster returns the key to revoke for a serial whose key the directory does not know, or "" if the serial
// is enough. It refuses a serial that the cluster does not know either, because that may be mistyped, and would then
// revoke nothing.
func (k *Certificate) keyKnownToCluster(ctx context.Context, leaves []pki.Entry, all []*authority.Member) (string, error) {
	registry, err := authority.ReadRegistry(ctx, k.cl)
	if err != nil {
		return "", err
	}
	revoked, err := k.cl.Revoked(ctx)
	if err != nil {
		return "", fmt.Errorf("list the revoked certificates: %w", err)
	}

	// The serial of an automatic certificate names its key, so the nodes refuse the key with it.
	digits := keyDigits(k.Revocation.Serial)
	isAutomatic := digits != "" && slices.ContainsFunc(registry.Enrolled, func(e api.Enrolment) bool { return strings.HasPrefix(e.Key, digits) })
	isRepeated := slices.ContainsFunc(revoked, func(r api.Revocation) bool { return r.Serial == k.Revocation.Serial })
	if isAutomatic || isRepeated {
		return "", nil
	}

	for _, m := range all {
		for _, h := range m.Handshakes {
			if h.Serial == k.Revocation.Serial && h.Key != "" {
				return h.Key, k.checkKeyIsUnused(h.Key, h.NotAfter, leaves, all)
			}
		}
	}

	err = fmt.Errorf("neither a directory of certificates nor a running node knows the key of the serial %s", k.Revocation.Serial)
	return "", fault.WithHint(fault.WithCode(fault.Refused, err),
		"check the number, or name the certificate's file or --dir; --serial-only revokes this number as it is, and leaves any key valid")
}

// checkKeyIsUnused refuses to revoke a key that another certificate in use has too. end is the expiry of the
// certificate that is being revoked.
func (k *Certificate) checkKeyIsUnused(key string, end time.Time, leaves []pki.Entry, all []*authority.Member) error {
	if user := k.otherUse(key, leaves, all); user != "" {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the key would stay valid, because %s has the same key", user)),
			"if the key is lost, revoke that certificate; --serial-only revokes this one, and leaves the key valid")
	}
	return k.refuseRenewed(key, end, all)
}

// otherUse looks for another certificate with the given key in the directory, on the nodes, and in
// this command's own credentials. It returns a description of the first one that it finds, or "".
func (k *Certificate) otherUse(key string, leaves []pki.Entry, all []*authority.Member) string {
	for _, e := range leaves {
		if e.Key == key && e.Serial != k.Revocation.Serial && e.State != pki.StateRevoked {
			return e.Path
		}
	}
	for _, m := range all {
		servesOtherCertOfKey := m.Answered() && m.Certificates.Key == key && m.Certificates.Serial != k.Revocation.Serial
		if servesOtherCertOfKey && !k.forcesCurrentCert(leaves) {
			return "the certificate of node " + m.Node
		}
	}
	if own, err := pki.ReadCert(k.request.Target.Cert); err == nil && certrules.KeyOf(own) == key && pki.Serial(own) != k.Revocation.Serial {
		return "the client certificate of this command"
	}
	return ""
}

// forcesCurrentCert reports whether the directory's current certificate is being revoked with
// --force. Its key is then revoked even if a node still uses an older certificate for that key.
func (k *Certificate) forcesCurrentCert(leaves []pki.Entry) bool {
	return k.request.Force && slices.ContainsFunc(leaves, func(e pki.Entry) bool { return e.Serial == k.Revocation.Serial })
}

// refuseRenewed returns an error if the nodes have seen a later certificate for the same key,
// unless --force is given. Either the owner or a thief may have renewed it, so the operator must
// decide.
func (k *Certificate) refuseRenewed(key string, end time.Time, all []*authority.Member) error {
	for _, m := range all {
		for _, h := range m.Handshakes {
			isLaterCertOfKey := h.Key == key && h.Serial != k.Revocation.Serial && h.NotAfter.After(end)
			if isLaterCertOfKey && !k.request.Force {
				return fault.WithHint(fault.WithCode(fault.Refused,
					fmt.Errorf("%s has connected to node %s with a later certificate of the same key, serial %s", h.Identity, m.Node, h.Serial)),
					"--serial-only revokes only the old certificate; --force revokes the key, and so both")
			}
		}
	}
	return nil
}
