package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/pki"
)

func main() {
	certs := flag.String("certs", "certs", "folder of `tidal certs gen`")
	journal := flag.String("journal", "acknowledged", "file of the acknowledged rows")
	crash := flag.Bool("crash", false, "report refused requests without failing")
	flag.Parse()
	refused, err := run(*certs, *journal, flag.Args())
	if err == nil && refused > 0 && !*crash {
		err = errors.New("requests were refused")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

// run writes to the URLs of tables in turn.
func run(certs, journal string, tables []string) (refused int, err error) {
	keys, err := pki.LoadClient(pki.ClientFiles(certs, "admin"), time.Now())
	if err != nil {
		return 0, err
	}
	earlier, err := os.ReadFile(journal)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return 0, err
	}
	secure := keys.ClientTLS(time.Minute)
	dial := freshPorts(len(strings.Fields(string(earlier))))
	rows, refused := write(&http.Transport{DialContext: dial, TLSClientConfig: secure, DisableKeepAlives: true}, tables)
	if len(rows) == 0 {
		return refused, errors.New("nothing was written")
	}
	rows = append(rows, strings.Fields(string(earlier))...)
	if err = verify(&http.Transport{TLSClientConfig: secure, MaxIdleConnsPerHost: readers}, rows); err != nil {
		return refused, err
	}
	return refused, os.WriteFile(journal, []byte(strings.Join(rows, "\n")), 0o600)
}

// freshPorts returns a dialer that takes source ports in turn, after those of earlier runs. A port
// that is reused soon can match an old entry of the kernel's connection tracking, which sends the
// connection to a pod that is long gone.
func freshPorts(used int) func(ctx context.Context, network, address string) (net.Conn, error) {
	const first, count = 11_000, 20_000 // below the ephemeral range
	var n atomic.Int32
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		d := net.Dialer{LocalAddr: &net.TCPAddr{Port: first + (used+int(n.Add(1)))%count}}
		return d.DialContext(ctx, network, address)
	}
}

func write(web *http.Transport, tables []string) (rows []string, refused int) {
	stop := make(chan struct{})
	go func() {
		bufio.NewScanner(os.Stdin).Scan()
		close(stop)
	}()
	var (
		mu      sync.Mutex
		all     sync.WaitGroup
		longest time.Duration
	)
	for sent, tick := 0, time.Tick(time.Second/20); ; sent++ {
		select {
		case <-stop:
			all.Wait()
			fmt.Printf("load: %d requests, %d refused, longest %v\n", sent, refused, longest.Round(time.Millisecond))
			return rows, refused
		case <-tick:
		}
		row := tables[sent%len(tables)] + "/rows/" + rand.Text()
		all.Go(func() {
			began := time.Now()
			_, err := call(web, http.MethodPut, row, row)
			mu.Lock()
			defer mu.Unlock()
			longest = max(longest, time.Since(began))
			if err == nil {
				rows = append(rows, row)
			} else {
				refused++
				if refused <= 5 {
					fmt.Println("refused at", began.Format(time.TimeOnly), err)
				}
			}
		})
	}
}

const readers = 8

// verify reads rows, whose values are their URLs.
func verify(web *http.Transport, rows []string) error {
	var all errgroup.Group
	all.SetLimit(readers)
	for _, row := range rows {
		all.Go(func() error {
			value, err := call(web, http.MethodGet, row, "")
			if err == nil && value != row {
				err = fmt.Errorf("%s has the value %q", row, value)
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	fmt.Printf("load: all %d rows read back\n", len(rows))
	return nil
}

func call(web *http.Transport, method, url, body string) (string, error) {
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	res, err := (&http.Client{Transport: web, Timeout: 15 * time.Second}).Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close() //nolint:errcheck // it is only read
	text, err := io.ReadAll(res.Body)
	if res.StatusCode/100 != 2 {
		return "", fmt.Errorf("%s %s: %s %s", method, url, res.Status, text)
	}
	return string(text), err
}
