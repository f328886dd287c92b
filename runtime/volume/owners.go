package volume

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/volume/util"

	"github.com/troupe-sh/troupe/runtime/idmap"
)

// checkOwners returns an error if the node cannot give the files of p's volumes their user or group.
func checkOwners(p *corev1.Pod) error {
	if user := util.FsUserFrom(p); user != nil {
		if err := idmap.CheckUser(*user); err != nil {
			return err
		}
	}
	if c := p.Spec.SecurityContext; c != nil && c.FSGroup != nil {
		return idmap.CheckGroup(*c.FSGroup)
	}
	return nil
}
