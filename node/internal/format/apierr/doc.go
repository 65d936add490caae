// Package apierr builds and reads the *api.Error values with which a node refuses a request.
package apierr
