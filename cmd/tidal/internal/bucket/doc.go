// Package bucket stores named objects in an S3 bucket or in a directory. It never replaces one.
package bucket
