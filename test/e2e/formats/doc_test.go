//go:build integration

// Package formats_test opens the data that earlier releases wrote. Each testdata/COMMIT.tar.xz is a stopped cluster
// of that commit: the data directories of a server and a worker node, a snapshot, a backup repository and a kubeconfig.
// The clocks are set back to the time of the recording (see [lab.ShiftablePrograms]), so the tests need amd64.
//
// After a commit that stores something new, add it to the cluster in record_test.go, check it in open_test.go, and
// record that commit:
//
//	sudo make test-packages build
//	sudo go test -exec "$PWD/test/isolate" -tags integration,long ./test/e2e/formats -run Recording -args -save=COMMIT
//
// The flag -programs records another build. Never replace a recording.
package formats_test
