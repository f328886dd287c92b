package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/volume"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// source provides the candidates of a completion. At most one of its fields is set.
type source struct {
	isFile bool
	words  []string
	query  query
}

func words(all ...string) source { return source{words: all} }

// query reads candidates from the cluster. It ignores errors, because a completion cannot show them.
type query func(ctx context.Context, s completionRequest) []string

// completionRequest is the command line that is being completed, with its cluster.
type completionRequest struct {
	invocation
	client    *sdk.Client
	namespace string
}

func (q query) run(ctx context.Context, c invocation) []string {
	client, err := c.agent.Client()
	if err != nil {
		return nil
	}
	defer client.Close()
	namespace, _, _ := c.agent.ToRawKubeConfigLoader().Namespace() // Client has read the kubeconfig
	names := q(ctx, completionRequest{c, client, namespace})
	slices.Sort(names)
	return slices.Compact(names)
}

var (
	files    = source{isFile: true}
	freeText = source{}

	nodes          = source{query: clusterObjects[*corev1.Node]}
	storageClasses = source{query: clusterObjects[*storagev1.StorageClass]}
	pods           = source{query: namespacedObjects[*corev1.Pod]}
	claims         = source{query: namespacedObjects[*corev1.PersistentVolumeClaim]}
	controllers    = source{query: namespacedObjects[*corev1.ReplicationController]}
	repositories   = systemSecrets(persistent.RepositoryType, persistent.RepositoryPrefix)
	destinations   = systemSecrets(notify.SecretType, notify.SecretPrefix)

	credentialIDs   = credentials((*messages.CredentialState).GetId)
	credentialUsers = credentials((*messages.CredentialState).GetUser)

	deletedClaims = source{query: func(ctx context.Context, s completionRequest) []string {
		return volume.RetainedClaims(ctx, s.client, s.namespace)
	}}
	orphanedClaims = source{query: func(ctx context.Context, s completionRequest) []string {
		claims, _ := volume.Orphans(ctx, s.client, s.namespace)
		return claims
	}}
	orphanedDisks = source{query: func(ctx context.Context, s completionRequest) []string {
		_, disks := volume.Orphans(ctx, s.client, s.namespace)
		return disks
	}}

	servicePorts = source{query: func(ctx context.Context, s completionRequest) (names []string) {
		for _, service := range list[*corev1.Service](ctx, s, s.namespace, "") {
			for _, port := range service.Spec.Ports {
				names = append(names, fmt.Sprint(service.Name, ":", port.Port))
			}
		}
		return names
	}}
	images = source{query: func(ctx context.Context, s completionRequest) (names []string) {
		all, _ := s.client.Images(ctx)
		for _, image := range all {
			names = append(names, image.GetNames()...)
		}
		pushed, _ := s.client.ClusterImages(ctx)
		return append(names, namesOf(pushed.GetImages(), (*messages.ClusterImage).GetName)...)
	}}
	stateBackups = source{query: func(ctx context.Context, s completionRequest) []string {
		if len(s.args) == 0 {
			return nil
		}
		all, _ := s.client.StateBackups(ctx, s.args[0])
		return namesOf(all, (*messages.Backup).GetId)
	}}
	volumeBackups = source{query: func(ctx context.Context, s completionRequest) []string {
		if len(s.args) == 0 {
			return nil
		}
		claim := cmp.Or(s.cmd.Flag("of").Value.String(), s.args[0])
		all, _ := s.client.VolumeBackups(ctx, s.namespace, claim, s.cmd.Flag("from").Value.String())
		return namesOf(all.Items, (*messages.Backup).GetId)
	}}
)

func list[T sdk.Object](ctx context.Context, s completionRequest, namespace, fieldSelector string) []T {
	// Version 0 reads the server's own replica, which works without a leader.
	all, err := sdk.For[T](s.client).Namespace(namespace).List(ctx, metav1.ListOptions{ResourceVersion: "0", FieldSelector: fieldSelector})
	if err != nil {
		return nil
	}
	return all.Items
}

func namesOf[T any](all []T, name func(T) string) (names []string) {
	for _, item := range all {
		names = append(names, name(item))
	}
	return names
}

func clusterObjects[T sdk.Object](ctx context.Context, s completionRequest) []string {
	return namesOf(list[T](ctx, s, "", ""), T.GetName)
}

func namespacedObjects[T sdk.Object](ctx context.Context, s completionRequest) []string {
	return namesOf(list[T](ctx, s, s.namespace, ""), T.GetName)
}

// systemSecrets offers the settings that are stored as Secrets in kube-system, by the rest of their names.
func systemSecrets(kind corev1.SecretType, prefix string) source {
	return source{query: func(ctx context.Context, s completionRequest) []string {
		all := list[*corev1.Secret](ctx, s, metav1.NamespaceSystem, "type="+string(kind))
		return namesOf(all, func(secret *corev1.Secret) string { return strings.TrimPrefix(secret.Name, prefix) })
	}}
}

// credentials offers a field of the credentials that are not revoked.
func credentials(field func(*messages.CredentialState) string) source {
	return source{query: func(ctx context.Context, s completionRequest) []string {
		all, _ := s.client.Credentials(ctx)
		return namesOf(slices.DeleteFunc(all, func(c *messages.CredentialState) bool { return c.GetRevoked() != nil }), field)
	}}
}
