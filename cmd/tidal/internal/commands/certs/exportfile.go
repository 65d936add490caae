package certs

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"
	"software.sslmate.com/src/go-pkcs12"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

// exportFileOptions holds the flags of `certs export pem` and `certs export pkcs12`.
type exportFileOptions struct {
	node         string
	client       string
	overwrite    bool
	trustStore   bool
	passwordFile string
}

func exportFileFlags(opts *exportFileOptions) []cli.Flag {
	return []cli.Flag{
		authorityFlag(),
		&cli.StringFlag{Name: flagNode, Usage: "export the node with this `ID`", Destination: &opts.node},
		&cli.StringFlag{Name: flagClient, Usage: "export the client with this `NAME`", Destination: &opts.client},
		&cli.BoolFlag{Name: "overwrite", Usage: "replace an existing FILE", Destination: &opts.overwrite},
	}
}

const exportFileHelp = "Only its owner can read FILE. Without --node and --client, DIR is the folder of one application,\n" +
	"as tidal certs enrol fills it. Export again after each renewal."

func (a *app) exportPEMCommand() *cli.Command {
	opts := &exportFileOptions{}
	return &cli.Command{
		Name:        "pem",
		Usage:       "write a certificate, its chain and its key into one PEM file, as for HAProxy",
		UsageText:   "tidal certs export pem FILE [--node ID | --client NAME] [--dir DIR]",
		Description: exportFileHelp,
		Flags:       exportFileFlags(opts),
		Action:      a.exportingFile(opts, a.encodeCombinedPEM),
	}
}

func (a *app) exportPKCS12Command() *cli.Command {
	opts := &exportFileOptions{}
	return &cli.Command{
		Name:      "pkcs12",
		Usage:     "write a PKCS#12 key store or trust store, as for Java",
		UsageText: "tidal certs export pkcs12 FILE [--node ID | --client NAME | --truststore] [--password-file FILE] [--dir DIR]",
		Description: "A key store holds a certificate, its chain and its key. A trust store holds the roots of the bundle.\n" +
			exportFileHelp,
		Flags: append(exportFileFlags(opts),
			&cli.BoolFlag{
				Name:        "truststore",
				Usage:       "export the trusted roots instead of a key",
				Destination: &opts.trustStore,
			},
			&cli.StringFlag{
				Name:        flagPasswordFile,
				Usage:       "`FILE` whose first line is the password",
				DefaultText: "ask on the terminal",
				Destination: &opts.passwordFile,
			}),
		Action: a.exportingFile(opts, a.encodePKCS12),
	}
}

// exportEncoder returns the content of an exported file.
type exportEncoder func(c *cli.Context, opts *exportFileOptions, dir string) ([]byte, error)

// exportingFile returns an action that calls encode, and writes the result to the file that is
// named on the command line.
func (a *app) exportingFile(opts *exportFileOptions, encode exportEncoder) cli.ActionFunc {
	return a.inAuthority(func(c *cli.Context, dir string) error {
		args, err := console.Args(c, "FILE")
		if err != nil {
			return err
		}
		path := args[0]
		if path == "" || path == "-" {
			return fault.Usagef("%s: FILE is %q, and must name a file", c.Command.HelpName, path)
		}
		content, err := encode(c, opts, dir)
		if err != nil {
			return err
		}
		err = writePrivate(path, content, opts.overwrite)
		if errors.Is(err, fs.ErrExist) {
			return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s exists", path)), "--overwrite replaces it")
		}
		if err != nil {
			return fault.WithCode(fault.Config, fmt.Errorf("write %s: %w", path, err))
		}
		a.Notef("wrote %s, which only its owner can read; export it again after a renewal or a rotation", path)
		return nil
	})
}

// writePrivate writes a file atomically with mode 0600. It does not use files.Replace, which keeps
// the mode of an existing file and so could leave a private key readable by others.
func writePrivate(path string, content []byte, overwrite bool) error {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return files.ErrNotRegular
	}
	path, err := files.Resolve(path)
	if err != nil {
		return err
	}
	draft, err := files.NewDraft(filepath.Dir(path), ".tidal-*")
	if err != nil {
		return err
	}
	if overwrite && isFile(path) {
		// Keep the file's owner, so that the service that uses the file can still read it.
		files.InheritOwner(draft.File, path)
	}
	_, err = draft.Write(content)
	err = errors.Join(err, draft.Sync())
	if overwrite {
		return draft.Finish(path, err)
	}
	return draft.FinishNew(path, err)
}

// exportedFiles returns the files that the flags select.
func exportedFiles(c *cli.Context, opts *exportFileOptions, dir string) (pki.Files, error) {
	selected := pki.Files{
		CA:   authority.BundleFile(dir),
		Cert: filepath.Join(dir, certrules.CertFile),
		Key:  filepath.Join(dir, certrules.KeyFile),
	}
	if _, err := pki.ReadCert(selected.CA); err != nil {
		return selected, err
	}

	var name string
	switch {
	case c.IsSet(flagNode) && c.IsSet(flagClient):
		return selected, fault.Usagef("%s: --node and --client exclude each other", c.Command.HelpName)
	case c.IsSet(flagNode):
		name = "node/" + opts.node
		selected = pki.NodeFiles(dir, opts.node)
	case c.IsSet(flagClient):
		name = "client/" + opts.client
		selected = pki.ClientFiles(dir, opts.client)
	case isFile(selected.Cert):
		return selected, nil
	default:
		return selected, fault.Usagef("%s: --node or --client is missing", c.Command.HelpName)
	}

	if _, isName := parseHolder(name); !isName || !isFile(selected.Cert) {
		return selected, fault.WithHint(fault.Usagef("there is no certificate of %s in %s", name, dir), "`tidal certs check "+shelltext.Quote(dir)+"` lists the certificates")
	}
	return selected, nil
}

// loadExported returns the private key and the certificate chain that the flags select. It fails if
// the certificate is expired, is revoked or does not match the key. The program that uses the
// exported file would otherwise fail without explaining why.
func (a *app) loadExported(c *cli.Context, opts *exportFileOptions, dir string) (crypto.PrivateKey, []*x509.Certificate, error) {
	selected, err := exportedFiles(c, opts, dir)
	if err != nil {
		return nil, nil, err
	}
	pair, err := pki.LoadClient(selected, time.Now())
	if err != nil {
		return nil, nil, err
	}
	s, err := a.standingOf(c, dir)
	if err != nil {
		return nil, nil, err
	}
	if s.Refuses(pki.Serial(pair.Leaf()), certrules.KeyOf(pair.Leaf())) {
		return nil, nil, fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s was revoked", selected.Cert)), "`tidal certs renew NAME --rekey` makes a new key")
	}
	presented, err := pair.NodeTLS("").GetClientCertificate(&tls.CertificateRequestInfo{})
	if err != nil {
		return nil, nil, err
	}
	return presented.PrivateKey, authority.ParseCerts(presented.Certificate), nil
}

func (a *app) encodeCombinedPEM(c *cli.Context, opts *exportFileOptions, dir string) ([]byte, error) {
	key, chain, err := a.loadExported(c, opts, dir)
	if err != nil {
		return nil, err
	}
	encodedKey, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode the key: %w", err)
	}
	return slices.Concat(certrules.EncodePEM(chain...), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encodedKey})), nil
}

func (a *app) encodePKCS12(c *cli.Context, opts *exportFileOptions, dir string) ([]byte, error) {
	if opts.trustStore {
		return a.encodeTrustStore(c, opts, dir)
	}
	key, chain, err := a.loadExported(c, opts, dir)
	if err != nil {
		return nil, err
	}
	password, err := a.exportPassword(c, opts)
	if err != nil {
		return nil, err
	}
	return pkcs12.Modern2023.Encode(key, chain[0], chain[1:], password)
}

func (a *app) encodeTrustStore(c *cli.Context, opts *exportFileOptions, dir string) ([]byte, error) {
	if c.IsSet(flagNode) || c.IsSet(flagClient) {
		return nil, fault.Usagef("%s: --truststore takes neither --node nor --client", c.Command.HelpName)
	}
	trust, err := pki.LoadClient(pki.Files{CA: authority.BundleFile(dir)}, time.Now())
	if err != nil {
		return nil, err
	}
	password, err := a.exportPassword(c, opts)
	if err != nil {
		return nil, err
	}
	var entries []pkcs12.TrustStoreEntry
	for _, root := range trust.Roots() {
		// Java keeps one entry for each alias, and two roots may have the same subject.
		entries = append(entries, pkcs12.TrustStoreEntry{Cert: root, FriendlyName: fmt.Sprintf("root-%.16s", pki.Fingerprint(root))})
	}
	return pkcs12.Modern2023.EncodeTrustStoreEntries(entries, password)
}
