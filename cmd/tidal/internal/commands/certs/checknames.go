package certs

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"

	"tidal/node/kit/fault"
	"tidal/pki"
)

// checkedName says whether one certificate is valid for one --name.
type checkedName struct {
	Name   string `json:"name"`
	Where  string `json:"where"` // a file, or the address of a node
	Covers bool   `json:"covers"`
	Detail string `json:"detail"`
}

// wantedNames returns the values of --name, and refuses a name that no client can dial.
func wantedNames(opts *checkOptions) ([]string, error) {
	names := opts.names.Value()
	for _, name := range names {
		if _, err := pki.Covers(&x509.Certificate{}, name); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// checkNames checks that each server certificate in a report is valid for each of the names.
func (a *app) checkNames(ctx context.Context, report *checkReport, names []string) ([]checkedName, error) {
	var all []checkedName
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
				all = append(all, a.servedName(ctx, e.Path, name, report.own))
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
func mayServe(e *checkEntry) bool {
	if e.Kind != "file" {
		return e.Served || e.Kind == "node"
	}
	cert, err := pki.ReadCert(e.Path)
	return err != nil || (!cert.IsCA && pki.Serial(cert) == e.Serial)
}

func checkNameInFile(path, name string) checkedName {
	checked := checkedName{Name: name, Where: path}
	cert, err := pki.ReadCert(path)
	if err != nil {
		checked.Detail = err.Error()
		return checked
	}
	cover, _ := pki.Covers(cert, name) // wantedNames has checked the name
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
func (a *app) servedName(ctx context.Context, url, name string, own *pki.Keypair) checkedName {
	checked := checkedName{Name: name, Where: url, Detail: "the handshake has failed"}
	host, port, _ := hostPort(url) // probe has already parsed this address
	exam, err := a.examine(ctx, net.JoinHostPort(host, port), name, "", own)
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

func (a *app) noteNames(all []checkedName) {
	for _, n := range all {
		a.Notef("%s: %s", n.Where, n.Detail)
	}
}

// namesVerdict returns an error with an exit code if a certificate lacks a name.
func namesVerdict(all []checkedName) error {
	i := slices.IndexFunc(all, func(n checkedName) bool { return !n.Covers })
	if i < 0 {
		return nil
	}
	err := fault.WithCode(fault.Failed, fmt.Errorf("not every certificate is valid for %s", all[i].Name))
	return fault.WithHint(err, "`tidal certs names add` gives automatic certificates a name; for files, run `tidal certs issue node` with --name and --overwrite")
}
