package certs

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/pki"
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
	text, err := pki.ExportSecret(dir, pki.Secret{
		Name:      args[0],
		Namespace: opts.namespace,
		Node:      opts.node,
		Client:    opts.client,
	})
	if err != nil {
		return err
	}

	leaves, err := authority.Leaves(dir)
	if err != nil {
		return err
	}
	exportsAllNodes := !c.IsSet(flagNode) && !c.IsSet(flagClient)
	for _, leaf := range leaves {
		isExportedNode := leaf.Kind == "node" && (exportsAllNodes || leaf.Name == opts.node)
		isExportedClient := leaf.Kind == "client" && leaf.Name == opts.client
		isExported := isExportedNode || isExportedClient
		if !isExported || leaf.Problem == "" {
			continue
		}

		// A revoked node is probably gone, and the other nodes still need their Secret.
		if !exportsAllNodes || leaf.State != pki.StateRevoked {
			err = fmt.Errorf("%s would be refused: %s", leaf.Path, leaf.Problem)
			return fault.WithHint(fault.WithCode(fault.Refused, err), leaf.Hint)
		}
		a.Notef("warning: the Secret holds %s, which would be refused: %s", leaf.Path, leaf.Problem)
	}

	_, err = a.Stdout.Write(text)
	return err
}
