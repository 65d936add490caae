package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"tidal/cmd/tidal/e2e/harness"
)

// proxyFiles returns the certificate of a proxy. `etcd grpc-proxy` refuses one with a common name, so it gets a
// self-signed one that the trust bundle lists. It must be called before the nodes start.
func (t *trial) proxyFiles() (harness.Files, error) {
	files := t.clientFiles()
	bundle, err := os.ReadFile(files.CA)
	if err != nil {
		return files, err
	}
	if t.store != etcd {
		return files, os.WriteFile(filepath.Join(filepath.Dir(files.Cert), "bundle.crt"), bundle, 0o600)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return files, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{Organization: []string{"proxy"}},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return files, err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return files, err
	}
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	files.Cert, files.Key = t.path("proxy.crt"), t.path("proxy.key")
	return files, errors.Join(
		os.WriteFile(files.Cert, certificate, 0o600),
		os.WriteFile(files.Key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}), 0o600),
		os.WriteFile(files.CA, append(bundle, certificate...), 0o600),
	)
}

// startProxy starts the store's proxy without TLS for its clients, and returns its URL. It counts as a server.
func (t *trial) startProxy(ctx context.Context, files harness.Files) (string, error) {
	addrs, err := t.freePorts(1)
	if err != nil {
		return "", err
	}
	program := t.tidalBinary()
	args := []string{"proxy", "--listen", addrs[0], "--dir", filepath.Dir(files.Cert)}
	for _, url := range t.urls() {
		args = append(args, "--endpoint", url)
	}
	if t.store == etcd {
		program, args = t.program("etcd"), []string{
			"grpc-proxy", "start", "--listen-addr", addrs[0], "--endpoints", strings.Join(t.urls(), ","), "--data-dir", t.path("proxy"),
			"--cacert", files.CA, "--cert", files.Cert, "--key", files.Key,
		}
	}
	p, err := t.spawn("proxy", program, args...)
	if err != nil {
		return "", err
	}
	t.servers = append(t.servers, p)
	conn, err := grpc.NewClient(addrs[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return "", err
	}
	defer etcdClient{conn}.close()
	return "http://" + addrs[0], t.until(ctx, "a read through the proxy", func(ctx context.Context) error {
		_, failed := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(readKey)}, grpc.WaitForReady(true))
		return failed
	})
}
