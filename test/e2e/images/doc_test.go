//go:build integration

// Package images_test tests loading, pulling, sharing and garbage collection of images.
package images_test
