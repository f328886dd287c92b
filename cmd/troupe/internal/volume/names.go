package volume

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

var composeVolumeName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]*$`)

// claimName returns the PVC that an argument names. A name that no PVC can have, such as pg_data, is taken for
// that of a Compose volume.
func claimName(arg string) string {
	name := strings.TrimPrefix(strings.TrimPrefix(arg, "pvc/"), "persistentvolumeclaim/")
	isValid := len(validation.IsDNS1123Subdomain(name)) == 0
	if !isValid && composeVolumeName.MatchString(name) {
		return convert.Name(name)
	}
	return name
}

// resolveClaim is like [claimName], but also knows the aliases of existing Compose volumes. "pvc/NAME" is never an alias.
func (v *volumes) resolveClaim(ctx context.Context, arg string) (string, error) {
	list, err := v.pvcs().List(ctx, metav1.ListOptions{})
	if apierrors.IsForbidden(err) { // the commands need only "get"
		return claimName(arg), nil
	} else if err != nil {
		return "", err
	}
	return findClaim(list.Items, arg)
}

// findClaim prefers a PVC's own name to an alias.
func findClaim(claims []*corev1.PersistentVolumeClaim, arg string) (string, error) {
	name := claimName(arg)
	var matches []string
	for _, claim := range claims {
		if claim.Name == name {
			return name, nil
		}
		if convert.HasAlias(claim, arg) {
			matches = append(matches, claim.Name)
		}
	}
	switch len(matches) {
	case 0:
		return name, nil
	case 1:
		return matches[0], nil
	}
	return "", fmt.Errorf("several Compose volumes have the name %q: specify one of the PVCs %s", arg, strings.Join(matches, ", "))
}
