package volume

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/messages"
)

// This file finds the host paths of Compose projects, which are backed up and restored like PVCs.

// isPath reports whether an argument names a host path. No PVC's name begins like one.
func isPath(arg string) bool { return strings.HasPrefix(arg, ".") || strings.HasPrefix(arg, "/") }

func (v *volumes) hostRecords(ctx context.Context) ([]volumepolicy.HostRecord, error) {
	var all []*corev1.PersistentVolume
	for pv, err := range v.pvs().All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return nil, err
		}
		all = append(all, pv)
	}
	return volumepolicy.HostRecordsIn(all), nil
}

// resolveHostPath selects the namespace of the record for a path, and returns the record's name.
func (v *volumes) resolveHostPath(ctx context.Context, arg string) (string, error) {
	path, err := filepath.Abs(arg)
	if err != nil {
		return "", err
	}
	records, err := v.hostRecords(ctx)
	if err != nil {
		return "", err
	}
	r, err := findHostPath(records, filepath.ToSlash(path), v.namespace)
	if err != nil {
		return "", err
	}
	v.namespace, v.hostPath = r.Namespace(), &r
	return r.Name(), nil
}

// findHostPath returns the record of a directory or a file. The namespace matters only if several have the path.
func findHostPath(records []volumepolicy.HostRecord, path, namespace string) (r volumepolicy.HostRecord, _ error) {
	var matches []volumepolicy.HostRecord
	outer := ""
	for _, r := range records {
		isExact := r.Root() == path
		if len(r.Files) > 0 {
			isExact = r.Contains(path)
		}
		if isExact {
			matches = append(matches, r)
		} else if r.Contains(path) || slices.Contains(r.Mounts, path) {
			outer = r.String()
		}
	}
	if len(matches) > 1 {
		matches = slices.DeleteFunc(matches, func(r volumepolicy.HostRecord) bool { return r.Namespace() != namespace })
		if len(matches) != 1 {
			return r, fmt.Errorf("several projects have backups of %s: select one with --namespace", path)
		}
	}
	switch {
	case len(matches) == 1:
		return matches[0], nil
	case outer != "":
		return r, fmt.Errorf("%s is part of the backups of %s: specify that path", path, outer)
	}
	return r, fmt.Errorf(`%s is not part of a project's backups: specify a bind mount or a Compose file, after "troupe compose up" has run on its node`, path)
}

// label returns what the output calls the PVC or host path that the command's argument has named.
func (v *volumes) label(claim string) string {
	if v.hostPath != nil {
		return v.hostPath.String()
	}
	return claim
}

// inspectHostPath queries the node of r.
func (v *volumes) inspectHostPath(ctx context.Context, r volumepolicy.HostRecord, request *messages.InspectHostPath) (*messages.HostPathInspected, error) {
	const timeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request.HostPath = r.Message(persistent.ClaimOf(r.Volume))
	found, err := v.client.On(r.Status.Node).InspectHostPath(ctx, request)
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", r.Status.Node, cmp.Or(context.Cause(ctx), err))
	}
	return found, nil
}
