package audit

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"

	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/contexts"
)

// Coverage says whether one certificate is valid for one --name.
type Coverage struct {
	Name   string `json:"name"`
	Where  string `json:"where"` // a file, or the address of a node
	Covers bool   `json:"covers"`
	Detail string `json:"detail"`
}

// ValidateNames refuses a name that no client can dial.
func ValidateNames(names []string) error {
	for _, name := range names {
		if _, err := pki.Covers(&x509.Certificate{}, name); err != nil {
			return err
		}
	}
	return nil
}

// checkNames checks that each server certificate in a report is valid for each of the names.
func checkNames(ctx context.Context, dial contexts.DialFunc, report *Report, names []string) ([]Coverage, error) {
	var all []Coverage
	servers := 0
	for _, e := range report.Certificates {
		if !mayServe(&e) {
			continue
		}
		servers++
		if e.Serial == "" {
			continue // The certificate could not be read, and the entry already reports why.
		}
		for _, name := range names {
			if e.Served {
				all = append(all, servedName(ctx, dial, e.Path, name, report.own))
			} else {
				all = append(all, checkNameInFile(e.Path, name))
			}
		}
	}
	if len(names) > 0 && servers == 0 {
		return nil, fault.Usagef("certs check: --name needs the certificate of a node, and the files have none")
	}
	return all, nil
}

// mayServe reports whether e could be a server's certificate, that is, whether it is not known to
// be an authority's or a client's.
func mayServe(e *Entry) bool {
	if e.Kind != "file" {
		return e.Served || e.Kind == "node"
	}
	cert, err := pki.ReadCert(e.Path)
	return err != nil || (!cert.IsCA && pki.Serial(cert) == e.Serial)
}

func checkNameInFile(path, name string) Coverage {
	checked := Coverage{Name: name, Where: path}
	cert, err := pki.ReadCert(path)
	if err != nil {
		checked.Detail = err.Error()
		return checked
	}
	cover, _ := pki.Covers(cert, name) // ValidateNames has checked the name
	checked.Covers = cover.Covers
	if cover.Covers {
		checked.Detail = fmt.Sprintf("%s is covered by %s", cover.Name, cover.By)
	} else {
		checked.Detail = fmt.Sprintf("it is not valid for %s: %s", cover.Name, cover.Why)
	}
	return checked
}

// servedName checks a name against the certificate that a node serves. It connects as if a client
// had dialled that name, for example through a load balancer.
func servedName(ctx context.Context, dial contexts.DialFunc, address, name string, own *pki.Keypair) Coverage {
	checked := Coverage{Name: name, Where: address, Detail: "the handshake has failed"}
	host, port, _ := hostPort(address) // probe has already parsed this address
	exam, err := examine(ctx, dial, net.JoinHostPort(host, port), name, "", own)
	if err != nil {
		checked.Detail = err.Error()
	}
	for _, check := range exam.Checks {
		if check.Name == "name" {
			checked.Covers = check.OK
			checked.Detail = check.Detail
		}
	}
	return checked
}

// namesVerdict returns an error with an exit code if a certificate lacks a name.
func namesVerdict(all []Coverage) error {
	i := slices.IndexFunc(all, func(n Coverage) bool { return !n.Covers })
	if i < 0 {
		return nil
	}
	err := fault.WithCode(fault.Failed, fmt.Errorf("not every certificate is valid for %s", all[i].Name))
	return fault.WithHint(err, "`tidal certs names add` gives automatic certificates a name; for files, run `tidal certs issue node` with --name and --overwrite")
}
