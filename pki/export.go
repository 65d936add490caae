package pki

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/clip"
)

// Secret selects the certificates for ExportSecret and names the Kubernetes secret.
type Secret struct {
	// Name is the name of the secret.
	Name string
	// Namespace may be empty, in which case kubectl uses its current namespace.
	Namespace string
	// Node selects a single node.
	Node string
	// Client selects a single client. If neither Node nor Client is set, all nodes are exported.
	Client string
}

// ExportSecret returns a Kubernetes secret in YAML, including private keys. The secret for a single
// node or client has the type kubernetes.io/tls, and also holds the trust bundle as ca.crt. The
// secret for all nodes has the type Opaque. It holds bundle.crt, and ID.crt and ID.key for each
// node, or tls.crt and tls.key if the nodes share a certificate.
func ExportSecret(dir string, s Secret) ([]byte, error) {
	if err := s.check(); err != nil {
		return nil, err
	}
	d := directory{path: dir}
	all, err := d.leaves()
	if err != nil {
		return nil, err
	}

	var kind string
	// Each pair is the name of a field in the secret, and the file that provides its content.
	var data [][2]string
	if s.Node != "" || s.Client != "" {
		kind = "kubernetes.io/tls"
		data, err = s.leafFields(d, all)
	} else {
		kind = "Opaque"
		data, err = s.nodeFields(d, all)
	}
	if err != nil {
		return nil, err
	}

	var b strings.Builder
	// Quote the names: YAML would not read 2026, true or null as strings.
	fmt.Fprintf(&b, "apiVersion: v1\nkind: Secret\nmetadata:\n  name: %q\n", s.Name)
	if s.Namespace != "" {
		fmt.Fprintf(&b, "  namespace: %q\n", s.Namespace)
	}
	fmt.Fprintf(&b, "type: %s\ndata:\n", kind)
	for _, f := range data {
		text, err := d.exportable(f[1])
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(&b, "  %s: %s\n", f[0], base64.StdEncoding.EncodeToString(text))
	}
	return []byte(b.String()), nil
}

func (s Secret) check() error {
	if s.Node != "" && s.Client != "" {
		return usage("give one of the two", "a secret cannot be for both a node and a client")
	}
	if s.Namespace != "" && !isLabel(s.Namespace) {
		return usage("use lower-case letters, digits and hyphens", "namespace %q is not a valid Kubernetes name", clip.Input(s.Namespace))
	}
	if len(s.Name) > 253 || slices.ContainsFunc(strings.Split(s.Name, "."), func(l string) bool { return !isLabel(l) }) {
		return usage("use lower-case letters, digits and hyphens, with dots between", "secret %q is not a valid Kubernetes name", clip.Input(s.Name))
	}
	return nil
}

// isLabel reports whether s is a valid name for a Kubernetes namespace, service or StatefulSet.
func isLabel(s string) bool { return wordOK(s, 63, "-") && !strings.HasSuffix(s, "-") }

// leafFields returns the secret's fields for one node or client.
func (s Secret) leafFields(d directory, all []subject) ([][2]string, error) {
	o := subject{"node", s.Node}
	if s.Node == "" {
		o = subject{"client", s.Client}
	}
	if !slices.Contains(all, o) {
		return nil, usage("tidal certs check lists the certificates; name one node or one client", "there is no certificate of %s in %s", o, d.path)
	}
	return [][2]string{{"tls.crt", o.folder() + "/tls.crt"}, {"tls.key", o.folder() + "/tls.key"}, {"ca.crt", bundleFile}}, nil
}

// nodeFields returns the secret's fields for all nodes.
func (s Secret) nodeFields(d directory, all []subject) ([][2]string, error) {
	data := [][2]string{{"bundle.crt", bundleFile}}
	for _, o := range all {
		if o.kind != "node" {
			continue
		}
		name := o.name
		if name == Shared {
			name = "tls" // All pods read the same two fields.
		}
		data = append(data, [2]string{name + ".crt", o.folder() + "/tls.crt"}, [2]string{name + ".key", o.folder() + "/tls.key"})
	}
	if len(data) == 1 {
		return nil, badFile(d.path, "tidal certs gen makes them", "holds no node's certificate")
	}
	return data, nil
}

// exportable validates a PEM file and returns its content.
func (d directory) exportable(name string) ([]byte, error) {
	path := d.join(name)
	there, err := d.exists(name)
	if err == nil && !there {
		err = badFile(path, "export it on the machine that has its key, with --node or --client", "is not here")
	}
	if err != nil {
		return nil, err
	}
	if strings.HasSuffix(name, ".key") {
		_, err = readKey(path)
	} else {
		_, err = ReadCerts(path)
	}
	if err != nil {
		return nil, err
	}
	return readPEM(path, anyMode)
}
