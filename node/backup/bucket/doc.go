// Package bucket stores named objects in an S3 bucket or in a directory. It replaces none, as far as the server
// and the credentials let it tell.
package bucket
