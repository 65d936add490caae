// Package grants gives a client its tables when it gets a certificate or a token, and says which tables it reaches.
package grants
