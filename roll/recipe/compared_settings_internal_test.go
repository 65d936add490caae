package recipe

import "testing"

func TestOwnAddressIsNotReplacedWithinAnotherOne(t *testing.T) {
	got := withoutAddresses("10.0.0.1:80 10.0.0.12:80 110.0.0.1 db mydb", []string{"10.0.0.1", "db"})
	if want := "{host}:80 10.0.0.12:80 110.0.0.1 {host} mydb"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
