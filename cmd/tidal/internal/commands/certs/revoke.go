package certs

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

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
	"tidal/roll/impact"
)

// revokeTimeout is the time limit for a node to learn of a revocation.
const revokeTimeout = 10 * time.Second

// revokeOptions holds the flags of `certs revoke`.
type revokeOptions struct {
	reason     string
	serialOnly bool
	dir        string
	force      bool
	replaced   bool
}

func (a *app) revokeCommand() *cli.Command {
	opts := &revokeOptions{}
	return &cli.Command{
		Name:  "revoke",
		Usage: "shut out a client, or revoke one certificate and its key",
		UsageText: "tidal certs revoke CLIENT|node/ID [--replaced] [--reason TEXT] [--dir DIR] [--cluster NAME]\n" +
			"tidal certs revoke FILE-OR-SERIAL [--reason TEXT] [--serial-only] [--dir DIR] [--cluster NAME]",
		Description: "A revocation is permanent. The command waits until every live node refuses the certificate.\n" +
			"A name selects all valid certificates of that client or node, with its enrolled keys and tokens.\n\n" +
			"The key is revoked too, and the directory of certificates never signs it again. If a renewed certificate\n" +
			"has the same key, revoke that one, or give --serial-only. A SERIAL whose key is unknown needs that flag too.\n" +
			"A certificate that a live node uses needs --force, since the node would lose its peers: renew it first. A\n" +
			"FILE from another cluster or an untrusted authority needs --force too, since the nodes refuse it already.\n" +
			"The authority of a live node's certificate cannot be revoked: replace it with tidal certs rotate.",
		Flags: append(console.ConnectFlags(),
			&cli.StringFlag{Name: flagReason, Usage: "`TEXT` to store with the revocation", Destination: &opts.reason},
			&cli.BoolFlag{
				Name:        flagSerialOnly,
				Usage:       "leave other certificates of the same key valid",
				Destination: &opts.serialOnly,
			},
			&cli.StringFlag{
				Name:        flagDir,
				Usage:       "`DIR` of the certificates, which records the key",
				DefaultText: "that of FILE, or of the context's bundle",
				Destination: &opts.dir,
			},
			&cli.BoolFlag{
				Name:        flagForce,
				Usage:       "revoke even a certificate of a live node, of this client or of another cluster",
				Destination: &opts.force,
			},
			&cli.BoolFlag{
				Name:        "replaced",
				Usage:       "with a name, revoke only the certificates with a former key, role or host name",
				Destination: &opts.replaced,
			},
			yesOnTerminalFlag(),
			console.OutputFlag()),
		Action: func(c *cli.Context) error { return a.revoke(c, opts) },
	}
}

func (a *app) revoke(c *cli.Context, opts *revokeOptions) error {
	args, err := console.Args(c, "FILE-OR-SERIAL")
	if err != nil {
		return err
	}
	serial, cert, err := serialOf(args[0])
	holder, isName := parseHolder(args[0])
	switch {
	case err != nil && isName && !isFile(args[0]):
		return a.revokeHolder(c, opts, holder, err)
	case err != nil:
		return err
	case opts.replaced:
		return fault.Usagef("certs revoke: --replaced needs a client or node/ID, not a file or a serial number")
	}
	return a.revokeCertificate(c, opts, serial, cert)
}

// revokeCertificate implements `certs revoke` for a file or a serial number. cert is nil if only a
// serial number was given.
func (a *app) revokeCertificate(c *cli.Context, opts *revokeOptions, serial string, cert *x509.Certificate) error {
	argument := c.Args().First()
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	cl, err := t.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	a.Notef("cluster %s", t)

	if cert != nil && !opts.force {
		if err = refuseForeign(t, argument); err != nil {
			return err
		}
	}
	if err = a.mayRevoke(c, opts, cl, t, serial); err != nil {
		return err
	}

	k := keyRevocation{a: a, cl: cl, target: t, serial: serial, cert: cert, force: opts.force}
	if k.dir, err = renewingDir(opts.dir, argument, t); err != nil {
		return err
	}
	if err = a.confirmPermanent(c, "Certificate "+serial+" will be revoked.", "revoke"); err != nil {
		return err
	}

	r := api.Revocation{Serial: serial, Reason: opts.reason}
	if err = k.commit(c.Context, &r, !opts.serialOnly); err != nil {
		return err
	}
	if err = awaitRefused(c.Context, cl, r); err != nil {
		return err
	}

	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(r)
	} else {
		err = a.WriteTextf("%s\n", refusalText(&r))
	}
	a.noteStanding(c, t, k.dir, func(s *standing) {
		if cert != nil && len(cert.URIs) > 0 {
			s.noteStillAccepted(authority.HolderOf(cert.URIs[0].String()))
		} else if issued, found := s.Find(serial); found {
			s.noteStillAccepted(issued.Holder())
		}
	})
	return err
}

// droppedZeros is the maximum number of leading zeros that other programs may have dropped from a
// serial number. If more digits are missing, the user has probably copied an abbreviated number
// from tidal's output, so serialOf rejects it.
const droppedZeros = 8

// serialOf returns the serial number that an argument names, either in hex or as a certificate
// file. For a file it also returns the certificate.
func serialOf(arg string) (serial string, cert *x509.Certificate, _ error) {
	serial = strings.ToLower(strings.ReplaceAll(arg, ":", "")) // other programs print colons
	r := api.Revocation{Serial: strings.Repeat("0", max(0, api.MinSerial-len(serial))) + serial}
	if _, err := os.Stat(arg); errors.Is(err, fs.ErrNotExist) && r.Check() == nil {
		if len(serial) < api.MinSerial-droppedZeros {
			return "", nil, fault.WithHint(fault.Usagef("certs revoke: %q has %d digits: it is not a complete serial number, and would revoke nothing", arg, len(serial)),
				"name the certificate's file, or copy the number from `tidal certs check -o json` or serials.jsonl; pad a number that is really this short with leading zeros to 32 digits")
		}
		return r.Serial, nil, nil
	}
	cert, err := pki.ReadCert(arg)
	if err == nil {
		return pki.Serial(cert), cert, nil
	}
	if holder, isName := parseHolder(arg); isName && !isFile(arg) && !strings.Contains(arg, ".") {
		return "", nil, fault.WithHint(err, "the selected cluster has no certificate of "+holder.String()+" either; `tidal certs check DIR` and `tidal certs enrolled` list them")
	}
	return "", nil, err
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

// inUseError returns the error for an attempt to revoke a certificate that is in use. Its hint
// mentions that --force overrides the check.
func inUseError(format string, args ...any) error {
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf(format, args...)), "renew it first: tidal certs renew; --force revokes it anyway")
}

// mayRevoke returns an error if this command or a live node depends on the certificate with the
// given serial number. If other clients have connected with the certificate, it only prints
// warnings.
func (a *app) mayRevoke(c *cli.Context, opts *revokeOptions, cl *client.Client, t contexts.Target, serial string) error {
	force := opts.force
	if t.Cert != "" {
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

	nodes, err := cl.Nodes(c.Context)
	if err != nil {
		return fmt.Errorf("list the nodes: %w", err)
	}
	for _, n := range nodes {
		switch {
		case n.Certificates == nil:
			a.Notef("warning: node %s does not report its certificate: if this is it, the node is cut off", n.Node)
		case slices.Contains(n.Certificates.Issuers, serial):
			return issuerError("the certificate of node " + n.Node)
		case n.Certificates.Serial == serial && !force:
			return inUseError("node %s is live and uses this certificate: it would lose its peers", n.Node)
		case sameKey(serial, n.Certificates.Serial) && !force:
			return inUseError("this is an automatic certificate of node %s, which is live: revoking one revokes its key", n.Node)
		case sameKey(serial, n.Certificates.Serial):
			impact.WarnOfStop(c.Context, a, cl, n.Node)
		}
	}

	for _, name := range clientsWith(c.Context, cl, func(h api.Handshake) bool { return sameKey(serial, h.Serial) }) {
		a.Notef("warning: client %s has connected with this certificate, and is refused if it still uses it", name)
	}
	return nil
}

// sameKey reports whether the serial numbers a and b are equal, or belong to two automatic
// certificates for the same key.
func sameKey(a, b string) bool { return a == b || (keyDigits(a) != "" && keyDigits(a) == keyDigits(b)) }

// issuerError returns the error for an attempt to revoke an authority that is in use. --force does
// not override it, because the nodes would reject each other, and a revocation is permanent.
func issuerError(what string) error {
	return fault.WithHint(fault.WithCode(fault.Refused, errors.New("this is an authority under which "+what+" was signed: all that it signed would be refused for ever")),
		"tidal certs rotate puts another authority in its place while the cluster serves; --force does not help here")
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
