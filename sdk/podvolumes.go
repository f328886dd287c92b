package sdk

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/messages/volumedata"
)

// PodVolumes returns the VOLUMEs of a container's image that are stored with its pod, because of the annotation
// troupe.sh/keep-volumes. The user must be able to run commands in the pod.
func (c *Client) PodVolumes(ctx context.Context, pod *corev1.Pod, container string) ([]*volumedata.KeptVolume, error) {
	list, err := volumedata.NewPodVolumesClient(c.conn).ListPodVolumes(ctx, podContainer(pod, container))
	return list.GetVolumes(), c.translateError(ctx, err)
}

// PodVolume identifies one of the VOLUMEs that [Client.PodVolumes] returns.
type PodVolume struct {
	Pod       *corev1.Pod
	Container string
	Path      string
}

// CopyPodVolume is like [Client.ImportVolume], but its source is a VOLUME of a stopped container, and the data stays
// within the cluster. The PVC is in the pod's namespace. The user must also be able to run commands in the pod.
func (c *Client) CopyPodVolume(ctx context.Context, from PodVolume, claim string, o ImportOptions) (*volumedata.ImportResult, error) {
	callCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	name := &volumedata.ClaimName{Namespace: from.Pod.Namespace, Name: claim}
	stream, err := volumedata.NewPodVolumesClient(c.conn).CopyPodVolume(callCtx, &volumedata.PodVolumeCopy{
		Source: &volumedata.KeptVolumeName{Container: podContainer(from.Pod, from.Container), Path: from.Path},
		Target: &volumedata.VolumeTarget{Claim: name, Node: o.Node, Replace: o.Replace, DryRun: o.DryRun},
	})
	var step *volumedata.ImportStep
	for err == nil && step.GetResult() == nil {
		step, err = stream.Recv()
	}
	return step.GetResult(), c.translateError(ctx, err)
}

func podContainer(pod *corev1.Pod, container string) *volumedata.PodContainer {
	return &volumedata.PodContainer{Namespace: pod.Namespace, Pod: pod.Name, Uid: string(pod.UID), Name: container}
}
