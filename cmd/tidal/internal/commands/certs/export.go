package certs

import (
	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/shell"
	"tidal/pki"
)

func (a *app) exportCommand() *cli.Command {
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
				&cli.StringFlag{Name: "namespace", Usage: "the secret's namespace `NS`"},
				&cli.StringFlag{Name: "node", Usage: "export only the node with this `ID`"},
				&cli.StringFlag{Name: "client", Usage: "export only the client with this `NAME`"},
			},
			Action: a.inAuthority(a.exportK8s),
		}},
	}
}

func (a *app) exportK8s(c *cli.Context, dir string) error {
	args, err := shell.Args(c, "SECRET")
	if err != nil {
		return err
	}
	text, err := pki.ExportSecret(dir, pki.Secret{
		Name:      args[0],
		Namespace: c.String("namespace"),
		Node:      c.String("node"),
		Client:    c.String("client"),
	})
	if err != nil {
		return err
	}
	leaves, err := authority.Leaves(dir)
	if err != nil {
		return err
	}
	exportsAllNodes := !c.IsSet("node") && !c.IsSet("client")
	for _, leaf := range leaves {
		isExported := c.String(leaf.Kind) == leaf.Name || (exportsAllNodes && leaf.Kind == "node")
		if isExported && leaf.Problem != "" {
			a.Notef("warning: the Secret holds %s, which would be refused: %s", leaf.Path, leaf.Problem)
		}
	}
	_, err = a.Stdout.Write(text)
	return err
}
