package foreign

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// PostEtcd asks one of the JSON services of etcd.
func PostEtcd(tr *http.Transport, url, body string) ([]byte, error) {
	res, err := (&http.Client{Transport: tr, Timeout: 5 * time.Second}).Post(url, "application/json", strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%d %s", res.StatusCode, b)
	}
	return b, err
}
