package bucket

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/crypto/x509roots/fallback/bundle"

	"tidal/node/kit/fault"
)

// credentialsTimeout bounds a request for temporary credentials, which has no context.
const credentialsTimeout = 15 * time.Second

func settingsError(format string, args ...any) error {
	return fault.Mark(fmt.Errorf(format, args...), ErrSettings)
}

// first returns the first of some variables that is not empty.
func (o Options) first(names ...string) string {
	for _, name := range names {
		if value, _ := o.Env(name); strings.TrimSpace(value) != "" {
			return strings.TrimSpace(value) // a Secret that was made from a file may end in a line break
		}
	}
	return ""
}

func (o Options) region() string { return o.first("AWS_REGION", "AWS_DEFAULT_REGION") }

func (o Options) transport() (*http.Transport, error) {
	t, err := minio.DefaultTransport(true)
	file := o.first("AWS_CA_BUNDLE")
	if err != nil {
		return nil, err
	}
	if file == "" {
		t.TLSClientConfig.RootCAs = publicRoots()
		return t, nil
	}
	roots, err := os.ReadFile(file)
	if err != nil {
		return nil, settingsError("AWS_CA_BUNDLE: %w", err)
	}
	t.TLSClientConfig.RootCAs = x509.NewCertPool()
	if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(roots) {
		return nil, settingsError("AWS_CA_BUNDLE: %s has no certificate", file)
	}
	return t, nil
}

// publicRoots returns the roots of the system, or Mozilla's where it has none, as in tidal's container image.
func publicRoots() *x509.CertPool {
	pool, err := x509.SystemCertPool()
	if err == nil && !pool.Equal(x509.NewCertPool()) {
		return pool
	}
	pool = x509.NewCertPool()
	for root := range bundle.Roots() {
		if certificate, err := x509.ParseCertificate(root.Certificate); err == nil {
			pool.AddCertWithConstraint(certificate, root.Constraint)
		}
	}
	return pool
}

// credentials chooses one source, by the variables of Amazon's own tools. It never falls back to the metadata service.
func (o Options) credentials(transport http.RoundTripper) (*credentials.Credentials, error) {
	web := &http.Client{Transport: transport, Timeout: credentialsTimeout}
	id := o.first("AWS_ACCESS_KEY_ID")
	secret := o.first("AWS_SECRET_ACCESS_KEY")
	switch {
	case o.Instance:
		return credentials.New(&credentials.IAM{Client: web}), nil
	case id != "" && secret != "":
		return credentials.NewStaticV4(id, secret, o.first("AWS_SESSION_TOKEN")), nil
	case id != "" || secret != "":
		return nil, settingsError("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set")
	case o.first("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		return o.webIdentity(web), nil
	}

	file := o.first("AWS_SHARED_CREDENTIALS_FILE")
	home := o.first("HOME", "USERPROFILE")
	if file == "" && home != "" && exists(filepath.Join(home, ".aws", "credentials")) {
		file = filepath.Join(home, ".aws", "credentials")
	}
	if file == "" {
		return nil, settingsError("there are no credentials for the bucket")
	}

	profile := cmp.Or(o.first("AWS_PROFILE"), "default")
	c := credentials.NewFileAWSCredentials(file, profile)
	switch value, err := c.GetWithContext(nil); {
	case err != nil && exists(file): // the parser's error may quote a secret
		return nil, settingsError("%s cannot be read, or has no profile %s", file, profile)
	case err != nil:
		return nil, settingsError("the credentials of the bucket: %w", err)
	case value.AccessKeyID == "" || value.SecretAccessKey == "":
		return nil, settingsError("profile %s in %s lacks aws_access_key_id or aws_secret_access_key, in lower case", profile, file)
	}
	return c, nil
}

// webIdentity exchanges a token for credentials, and again before those expire. Kubernetes replaces the token's file.
func (o Options) webIdentity(web *http.Client) *credentials.Credentials {
	amazon := "https://sts.amazonaws.com"
	if o.region() != "" {
		amazon = "https://sts." + o.region() + ".amazonaws.com"
	}
	return credentials.New(&credentials.STSWebIdentity{
		Client: web, RoleARN: o.first("AWS_ROLE_ARN"),
		STSEndpoint: cmp.Or(o.first("AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"), amazon),
		GetWebIDTokenExpiry: func() (*credentials.WebIdentityToken, error) {
			token, err := os.ReadFile(o.first("AWS_WEB_IDENTITY_TOKEN_FILE"))
			return &credentials.WebIdentityToken{Token: strings.TrimSpace(string(token))}, err
		},
	})
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}
