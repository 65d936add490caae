package bucket_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"tidal/node/backup/bucket"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestDirectoryReplacesNothingAndShowsOnlyCompleteObjects(t *testing.T) {
	t.Parallel()
	dir, ctx := filepath.Join(t.TempDir(), "new"), t.Context()
	store, err := bucket.Open(dir, bucket.Options{})
	check(t, err)
	check(t, store.Put(ctx, "a/b", strings.NewReader("first"), -1))
	if err = store.Put(ctx, "a/b", strings.NewReader("second"), -1); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a second put: %v", err)
	}
	if err = store.Put(ctx, "a/c", io.MultiReader(strings.NewReader("half"), iotest.ErrReader(io.ErrUnexpectedEOF)), -1); err == nil {
		t.Error("content that breaks off is stored")
	}
	check(t, os.WriteFile(filepath.Join(dir, "a", ".partial-1"), nil, 0o600))
	entries, err := store.List(ctx, "a")
	if err != nil || len(entries) != 1 || entries[0].Name != "b" {
		t.Errorf("%v, %v", entries, err)
	}
	check(t, errors.Join(store.Delete(ctx, "a/b"), store.Delete(ctx, "a/b")))
	if entries, err = store.List(ctx, ""); err != nil || len(entries) > 0 {
		t.Errorf("after the delete: %v, %v", entries, err)
	}
}

const stsAnswer = `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>%s</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`

func TestCredentialsComeFromTheEnvironmentAFileOrAToken(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			_, _ = fmt.Fprintf(w, stsAnswer, "for-"+r.FormValue("WebIdentityToken")+"-as-"+r.FormValue("RoleArn"))
			return
		}
		w.Header().Set("Last-Modified", "Tue, 12 Jan 2027 14:05:00 GMT")
		_, _ = fmt.Fprint(w, r.URL.Path, " ", r.Header.Get("Authorization"))
	}))
	defer server.Close()
	home := t.TempDir()
	token := filepath.Join(home, "token")
	check(t, os.Mkdir(filepath.Join(home, ".aws"), 0o700))
	check(t, os.WriteFile(token, []byte("jwt\n"), 0o600))
	check(t, os.WriteFile(filepath.Join(home, ".aws", "credentials"), []byte("\ufeff[prod]\r\naws_access_key_id = in-file\r\naws_secret_access_key = s\r\n"), 0o600))
	for want, env := range map[string]map[string]string{
		"/backups/prod/x AWS4-HMAC-SHA256 Credential=in-env/": {"AWS_ACCESS_KEY_ID": "in-env\n", "AWS_SECRET_ACCESS_KEY": "s", "HOME": home},
		"Credential=in-file/":         {"HOME": home, "AWS_PROFILE": "prod"},
		"Credential=for-jwt-as-role/": {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "role"},
		"has no profile default":      {"HOME": home},
		"only one of":                 {"AWS_ACCESS_KEY_ID": "in-env"},
		"there are no credentials":    {"HOME": t.TempDir()},
	} {
		env["AWS_ENDPOINT_URL"], env["AWS_REGION"] = server.URL, "here"
		var answer []byte
		store, err := bucket.Open("s3://backups//prod/", bucket.Options{Env: func(name string) (string, bool) { return env[name], env[name] != "" }})
		if err == nil {
			body, failed := store.Get(t.Context(), "x")
			check(t, failed)
			answer, err = io.ReadAll(body)
			check(t, body.Close())
		}
		if !strings.Contains(fmt.Sprint(string(answer), err), want) {
			t.Errorf("want %q, got %q and %v", want, answer, err)
		}
	}
}
