package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/revocation"
	"tidal/roll/certs/standing"
)

func (a *app) revokeCommand() *cli.Command {
	request := &revocation.Request{}
	return &cli.Command{
		Name:  "revoke",
		Usage: "shut out a client, or revoke one certificate, enrolled key or token",
		UsageText: "tidal certs revoke CLIENT|node/ID [--replaced] [--reason TEXT] [--dir DIR] [--cluster NAME]\n" +
			"tidal certs revoke FILE-OR-SERIAL [--reason TEXT] [--serial-only] [--dir DIR] [--cluster NAME]\n" +
			"tidal certs revoke ID [--cluster NAME]",
		Description: "A revocation is permanent. The command waits until every live node refuses the certificate.\n" +
			"A name selects all valid certificates of that client or node, with its enrolled keys and tokens.\n" +
			"An ID from `tidal certs enrolled` selects one enrolled key or token.\n\n" +
			"The key is revoked too, and the directory of certificates never signs it again. If a renewed certificate\n" +
			"has the same key, revoke that one, or give --serial-only. A SERIAL whose key is unknown needs that flag too.\n" +
			"A certificate that a live node uses needs --force, since the node would lose its peers: renew it first. A\n" +
			"FILE from another cluster or an untrusted authority needs --force too, since the nodes refuse it already.\n" +
			"The authority of a live node's certificate cannot be revoked: replace it with tidal certs rotate.",
		Flags: append(console.ConnectFlags(),
			&cli.StringFlag{Name: flagReason, Usage: "`TEXT` to store with the revocation", Destination: &request.Reason},
			&cli.BoolFlag{
				Name:        flagSerialOnly,
				Usage:       "leave other certificates of the same key valid",
				Destination: &request.SerialOnly,
			},
			&cli.StringFlag{
				Name:        flagDir,
				Usage:       "`DIR` of the certificates, which records the key",
				DefaultText: "that of FILE, or of the context's bundle",
				Destination: &request.Dir,
			},
			&cli.BoolFlag{
				Name:        flagForce,
				Usage:       "revoke even a certificate of a live node, of this client or of another cluster",
				Destination: &request.Force,
			},
			&cli.BoolFlag{
				Name:        "replaced",
				Usage:       "with a name, revoke only the certificates with a former key, role or host name",
				Destination: &request.OnlyReplaced,
			},
			&cli.BoolFlag{Name: flagYes, Usage: "skip the confirmation, which is asked for on a terminal, and for the ID of a node's key"},
			console.OutputFlag()),
		Action: func(c *cli.Context) error { return a.revokeAndRecord(c, request) },
	}
}

func (a *app) revoke(c *cli.Context, request *revocation.Request) error {
	args, err := console.Args(c, "FILE-OR-SERIAL")
	if err != nil {
		return err
	}
	request.Argument = args[0]
	request.Operator = dialogue{a, c}

	if found, enrolledErr := a.revokeEnrolled(c, request); found || enrolledErr != nil {
		return enrolledErr
	}

	serial, cert, noCertificate := revocation.SerialOf(args[0])
	holder, isName := authority.ParseHolder(args[0])
	namesHolder := isName && !files.IsFile(args[0])
	switch {
	case noCertificate != nil && !namesHolder:
		return noCertificate
	case noCertificate == nil && request.OnlyReplaced:
		return fault.Usagef("certs revoke: --replaced needs a client or node/ID, not a file or a serial number")
	}

	if request.Target, err = a.Target(c); err != nil {
		return err
	}
	if noCertificate == nil {
		return a.revokeCertificate(c, request, serial, cert)
	}

	revoked, err := revocation.OfHolder(c.Context, request, holder, func() (*client.Client, error) { return a.ConnectToChange(c) })
	if errors.Is(err, revocation.ErrUnknownHolder) {
		return noCertificate
	}
	if err != nil {
		return err
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(api.RevocationList{Revoked: revoked.Committed()})
	}
	return a.WriteTextf("%s\n", strings.Join(revoked.Summary(), "\n"))
}

func (a *app) revokeCertificate(c *cli.Context, request *revocation.Request, serial string, cert *x509.Certificate) error {
	revoked, err := revocation.OfCertificate(c.Context, request, serial, cert)
	if err != nil {
		return err
	}

	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(revoked.Revocation)
	} else {
		err = a.WriteTextf("%s\n", revocation.RefusalText(&revoked.Revocation))
	}
	revoked.NoteStillAccepted(c.Context)
	return err
}

// revokeEnrolled revokes the enrolled keys and tokens whose ids begin with the argument. It reports whether there were any.
func (a *app) revokeEnrolled(c *cli.Context, request *revocation.Request) (found bool, _ error) {
	if !revocation.MayBeEnrolmentID(request.Argument) {
		return false, nil
	}
	var err error
	if request.Target, err = a.Target(c); err != nil {
		return false, err
	}

	selected, err := revocation.OfEnrolled(c.Context, request)
	if err != nil || len(selected) == 0 {
		return false, err
	}

	if holder := authority.HolderOf(selected[0].Identity); !holder.IsNode() {
		a.clusters(c).NoteSelected(c.Context, func(s *standing.Standing) { s.NoteStillAccepted(holder) })
	}
	if console.Format(c) == console.FormatJSON {
		return true, a.WriteJSON(api.RevocationList{Revoked: revocation.KeysOf(selected)})
	}
	return true, a.WriteTextf("%s\n", strings.Join(revocation.EnrolmentSummary(selected), "\n"))
}

// revokeAndRecord ends a revocation by copying the cluster's list into the authority's directory. That also covers what
// the command cannot name itself, such as the key behind an automatic certificate.
func (a *app) revokeAndRecord(c *cli.Context, request *revocation.Request) error {
	err := a.revoke(c, request)
	mayBeCommitted := err == nil || fault.CodeOf(err) == fault.NotReady
	if mayBeCommitted {
		revocation.Record(c.Context, a, request.Target, request.Dir, request.Argument)
	}
	return err
}

func (a *app) revokedCommand() *cli.Command {
	return &cli.Command{
		Name:      "revoked",
		Usage:     "list the revoked certificates and keys",
		UsageText: "tidal certs revoked [--cluster NAME]",
		Flags:     append(console.ConnectFlags(), console.OutputFlag()),
		Action:    a.listRevoked,
	}
}

func (a *app) listRevoked(c *cli.Context) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	list, err := cl.Revoked(c.Context)
	if err != nil {
		return fmt.Errorf("list the revoked certificates: %w", err)
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(api.RevocationList{Revoked: append([]api.Revocation{}, list...)})
	}
	rows := make([][]string, 0, len(list))
	for _, r := range list {
		rows = append(rows, []string{phrase.OrDash(r.Serial), phrase.OrDash(r.By), phrase.OrDash(r.Reason), phrase.OrDash(fmt.Sprintf("%.16s", r.Key)), revocationState(&r)})
	}
	return a.WriteTable([]string{"SERIAL", "BY", "REASON", "KEY", "STATE"}, rows)
}

func revocationState(r *api.Revocation) string {
	switch {
	case r.Deferred:
		return "deferred: a node depends on it"
	case !r.Until.IsZero():
		return "refused; listed until " + phrase.TimeText(r.Until)
	}
	return "refused"
}
