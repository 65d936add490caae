package certs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/shelltext"
	"tidal/node/kit/usertext"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/pki/keystore"
	"tidal/roll/certs/authority"
)

// exportK8sOptions holds the flags of `certs export k8s`.
type exportK8sOptions struct {
	namespace string
	node      string
	client    string
}

func (a *app) exportCommand() *cli.Command {
	opts := &exportK8sOptions{}
	return &cli.Command{
		Name:  "export",
		Usage: "export certificates for Java, HAProxy, Kubernetes and the like",
		Subcommands: []*cli.Command{a.exportPKCS12Command(), a.exportPEMCommand(), {
			Name:      "k8s",
			Usage:     "print a Kubernetes secret for all nodes, one node or one client",
			UsageText: "tidal certs export k8s SECRET [--dir DIR] [--namespace NS] [--node ID | --client NAME] | kubectl apply -f -",
			Description: "With --node or --client, the secret has the type kubernetes.io/tls, with tls.crt, tls.key and ca.crt.\n" +
				"Otherwise it has bundle.crt, and ID.crt and ID.key for each node, or tls.crt and tls.key for a shared\n" +
				"certificate.\n" +
				"The output contains private keys.",
			Flags: []cli.Flag{
				authorityFlag(),
				&cli.StringFlag{
					Name:        flagNamespace,
					Usage:       "the secret's namespace `NS`",
					Destination: &opts.namespace,
				},
				&cli.StringFlag{Name: flagNode, Usage: "export only the node with this `ID`", Destination: &opts.node},
				&cli.StringFlag{
					Name:        flagClient,
					Usage:       "export only the client with this `NAME`",
					Destination: &opts.client,
				},
			},
			Action: a.inAuthority(func(c *cli.Context, dir string) error { return a.exportK8s(c, opts, dir) }),
		}},
	}
}

func (a *app) exportK8s(c *cli.Context, opts *exportK8sOptions, dir string) error {
	args, err := console.Args(c, "SECRET")
	if err != nil {
		return err
	}

	secret := pki.Secret{Name: args[0], Namespace: opts.namespace, Node: opts.node, Client: opts.client}
	text, err := pki.ExportSecret(dir, secret)
	if err != nil {
		return err
	}

	exportsAllNodes := !c.IsSet(flagNode) && !c.IsSet(flagClient)
	if err = authority.CheckSecret(a, dir, secret, exportsAllNodes); err != nil {
		return err
	}

	_, err = a.Stdout.Write(text)
	return err
}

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

		err = keystore.WritePrivate(path, content, opts.overwrite)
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

func (a *app) encodeCombinedPEM(c *cli.Context, opts *exportFileOptions, dir string) ([]byte, error) {
	pair, err := a.loadExported(c, opts, dir)
	if err != nil {
		return nil, err
	}
	return keystore.CombinedPEM(pair)
}

func (a *app) encodePKCS12(c *cli.Context, opts *exportFileOptions, dir string) ([]byte, error) {
	if opts.trustStore {
		return a.encodeTrustStore(c, opts, dir)
	}
	pair, err := a.loadExported(c, opts, dir)
	if err != nil {
		return nil, err
	}
	password, err := a.exportPassword(c, opts)
	if err != nil {
		return nil, err
	}
	return keystore.PKCS12(pair, password)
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
	return keystore.TrustStore(trust.Roots(), password)
}

// loadExported returns the private key and the certificate chain that the flags select. It fails if
// the certificate is expired, is revoked or does not match the key. The program that uses the
// exported file would otherwise fail without explaining why.
func (a *app) loadExported(c *cli.Context, opts *exportFileOptions, dir string) (*pki.Keypair, error) {
	selected, err := exportedFiles(c, opts, dir)
	if err != nil {
		return nil, err
	}
	pair, err := pki.LoadClient(selected, time.Now())
	if err != nil {
		return nil, err
	}

	s, err := a.clusters(c).Compare(c.Context, dir)
	if err != nil {
		return nil, err
	}
	if s.Refuses(pki.Serial(pair.Leaf()), certrules.KeyOf(pair.Leaf())) {
		return nil, fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s was revoked", selected.Cert)), "`tidal certs renew NAME --rekey` makes a new key")
	}
	return pair, nil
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
	case files.IsFile(selected.Cert):
		return selected, nil
	default:
		return selected, fault.Usagef("%s: --node or --client is missing", c.Command.HelpName)
	}

	if _, isName := authority.ParseHolder(name); !isName || !files.IsFile(selected.Cert) {
		return selected, fault.WithHint(fault.Usagef("there is no certificate of %s in %s", name, dir), "`tidal certs check "+shelltext.Quote(dir)+"` lists the certificates")
	}
	return selected, nil
}

const maxPasswordFile = 4 << 10

// exportPassword returns the password of a PKCS#12 file. There is no flag for the password itself,
// because other users can see the arguments of a process.
func (a *app) exportPassword(c *cli.Context, opts *exportFileOptions) (string, error) {
	var password string
	var err error
	terminal, _ := a.Stdin.(*os.File)
	switch {
	case c.IsSet(flagPasswordFile):
		password, err = readPasswordFile(c.Context, opts.passwordFile)
	case console.IsTerminal(a.Stdin):
		password, err = a.askForPassword(c.Context, int(terminal.Fd()))
	default:
		err = fault.Usagef("%s: --password-file is missing, and there is no terminal to ask on", c.Command.HelpName)
	}
	switch {
	case err != nil:
		return "", err
	case password == "":
		return "", fault.Usagef("%s: the password is empty", c.Command.HelpName)
	case strings.ContainsFunc(password, func(r rune) bool { return r < ' ' || r > '~' }):
		return "", fault.Usagef("%s: the password must be printable ASCII, or Java may not open the file", c.Command.HelpName)
	case password != strings.TrimSpace(password):
		// The password is not trimmed, because keytool and OpenSSL keep the space when they read
		// the same password file.
		a.Notef("warning: the password begins or ends with a space, which is part of it")
	}
	return password, nil
}

func readPasswordFile(ctx context.Context, path string) (string, error) {
	return files.Interruptible(ctx, func() (string, error) {
		text, err := usertext.ReadFile(path, maxPasswordFile)
		if err != nil {
			return "", fault.WithCode(fault.Config, fmt.Errorf("read the password: %w", err))
		}
		line, _, _ := strings.Cut(string(text), "\n")
		return strings.TrimSuffix(line, "\r"), nil
	})
}

// askForPassword reads a password twice, without showing it.
func (a *app) askForPassword(ctx context.Context, terminal int) (string, error) {
	before, err := term.GetState(terminal)
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	defer term.Restore(terminal, before) //nolint:errcheck // It only matters after Ctrl-C, which leaves the echo off.
	var answers []string
	for _, prompt := range []string{"Type a password for the file:", "Type it again:"} {
		a.Notef("%s", prompt)
		answer, readErr := files.Interruptible(ctx, func() ([]byte, error) { return term.ReadPassword(terminal) })
		if readErr != nil {
			return "", fmt.Errorf("read the password: %w", readErr)
		}
		answers = append(answers, string(answer))
	}
	if answers[0] != answers[1] {
		return "", fault.Usagef("the two passwords differ, so nothing was written")
	}
	return answers[0], nil
}
