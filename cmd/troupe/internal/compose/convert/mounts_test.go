package convert

import (
	"testing"
)

// These tables check volumes, bind mounts and files. harness_test.go explains their fields and lists the host's files.

func TestVolumesBecomePVCs(t *testing.T) {
	examples{
		"named volumes are thin, and filled unless nocopy": {
			web: `volumes: ["db_data:/a:ro", "cache:/b:nocopy", {type: volume, source: db_data, target: /c, volume: {subpath: sub}}]`,
			top: `volumes: {db_data: {}, cache: {name: other}, unused: {}}`,
			want: `PersistentVolumeClaim/db-data: {metadata: {annotations: {troupe.sh/thin: "true"}}}, PersistentVolumeClaim/unused: null,
				annotations: {troupe.sh/fill-from-image: db-data}, Deployment/web: {spec: {strategy: {type: Recreate}}},
				container: {volumeMounts: [{name: db-data, readOnly: true}, {name: other}, {name: db-data, subPath: sub}]}`,
		},
		"an anonymous volume has a stable name, also through volumes_from": {
			web:      `volumes_from: ["db:ro"]`,
			services: `db: {image: db, volumes: [/data]}`,
			want:     `PersistentVolumeClaim/db-data-907f5d: {}, container: {volumeMounts: [{name: db-data-907f5d, readOnly: true}]}`,
			warnings: []string{"volumes_from: shares only"},
		},
		"external": {
			web:  `volumes: ["media:/a"]`,
			top:  `volumes: {media: {external: true}}`,
			want: `PersistentVolumeClaim/media: null, plan: {External: [{Kind: PersistentVolumeClaim, Name: media}]}`,
		},
		"NFS": {
			web:  `volumes: ["media:/a"]`,
			top:  `volumes: {media: {driver_opts: {type: nfs, o: "addr=nas,rw", device: ":/media"}}}`,
			want: `pod: {volumes: [{nfs: {server: nas, path: /media}}]}`,
		},
		"a plugin": {web: `volumes: ["media:/a"]`, top: `volumes: {media: {driver: rclone}}`, errors: []string{`volume "media": driver`}},
		"memory": {
			web:  `tmpfs: "/tmp:size=8m", shm_size: 1g`,
			want: `pod: {volumes: [{emptyDir: {medium: Memory, sizeLimit: 8Mi}}, {emptyDir: {sizeLimit: 1Gi}}]}`,
		},
	}.run(t)
}

func TestSharedVolumesStayOnOneNode(t *testing.T) {
	examples{
		"a pod lists the volumes that its neighbours share": {
			web:      `volumes: ["one:/a"]`,
			services: `both: {image: x, volumes: ["one:/a", "two:/b"]}, db: {image: x, volumes: ["two:/b", "own:/own"]}`,
			top:      `volumes: {one: {}, two: {}, own: {}}`,
			want:     `pod: {volumes: [{name: one}, {name: two}]}, container: {volumeMounts: [{name: one}]}`,
		},
		"a neighbour's host path pins the pod": {
			web:      `volumes: ["one:/a"]`,
			services: `db: {image: x, volumes: ["one:/a", "./data:/data"]}`,
			top:      `volumes: {one: {}}`,
			node:     "n1",
			want:     `pod: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [{values: [n1]}]}]}}}}`,
		},
	}.run(t)
}

func TestBindMountsAreLiveOnANode(t *testing.T) {
	examples{
		"a new directory and a file": {
			web:  `volumes: ["./new:/a:rslave", "./app.conf:/b"]`,
			node: "n1",
			want: `plan: {Imports: null}, container: {volumeMounts: [{mountPropagation: HostToContainer}, {}]},
				pod: {affinity: {nodeAffinity: {}}, volumes: [{hostPath: {path: /srv/shop/new, type: DirectoryOrCreate}}, {hostPath: {type: ""}}]}`,
		},
		"the time zone pins nothing": {web: `volumes: ["/etc/localtime:/etc/localtime"]`, node: "n1", want: `pod: {affinity: null, volumes: [{secret: {}}]}`},
		"a path that must exist": {
			web:    `volumes: [{type: bind, source: ./new, target: /a, bind: {create_host_path: false}}]`,
			node:   "n1",
			errors: []string{"volumes: /srv/shop/new does not exist"},
		},
	}.run(t)
}

func TestBindMountsAreCopiedElsewhere(t *testing.T) {
	examples{
		"nested directories share a PVC": {
			web:      `volumes: ["./data/uploads:/a"]`,
			services: `db: {image: x, volumes: ["./data/:/data"]}`,
			want: `plan: {Imports: [{PVC: bind-data, Directory: /srv/shop/data}]},
				container: {volumeMounts: [{name: bind-data, subPath: uploads}]}, annotations: {troupe.sh/fill-from-image: null}`,
		},
		"a missing directory": {
			web:      `volumes: ["../new:/a"]`,
			want:     `PersistentVolumeClaim/bind-new-3323f7: {}, plan: {Imports: null}`,
			warnings: []string{"volumes: ../new does not exist"},
		},
		"files stay executable": {
			web:      `volumes: ["./app.conf:/a", "./run.sh:/b:ro"]`,
			want:     `pod: {volumes: [{secret: {items: [{mode: 0444}]}}, {secret: {items: [{mode: 0555}]}}]}`,
			warnings: []string{"volumes: the copy of app.conf is read-only"},
		},
		"a large file": {web: `volumes: ["./large.db:/a"]`, errors: []string{"volumes: /srv/shop/large.db is not a regular file of at most 1 MiB"}},
		"the host's root is never copied": {
			web:      `volumes: ["/:/a:ro", "./data:/b"]`,
			want:     `pod: {volumes: [{hostPath: {path: /}}, {name: bind-data}]}`,
			warnings: []string{"volumes: / refers to whichever node"},
		},
	}.run(t)
}

func TestSecretsAndConfigsAreMountedFiles(t *testing.T) {
	examples{
		"default targets": {
			web: `secrets: [{source: key, mode: "0400"}], configs: [motd]`,
			top: `secrets: {key: {file: app.conf}}, configs: {motd: {content: a}}`,
			want: `container: {volumeMounts: [{mountPath: /run/secrets/key}, {mountPath: /motd, subPath: motd-9f20e7}]},
				pod: {volumes: [{secret: {items: [{mode: 0400}]}}, {}]}, Secret/web-files: {data: {motd-9f20e7: YQ==}}`,
		},
		"external": {
			web:  `secrets: [api_key], configs: [motd]`,
			top:  `secrets: {api_key: {external: true}}, configs: {motd: {external: true}}`,
			want: `plan: {External: [{Kind: Secret, Name: api-key}, {Kind: ConfigMap, Name: motd}]}`,
		},
		"an unset variable": {web: `secrets: [key]`, top: `secrets: {key: {environment: UNSET}}`, errors: []string{`secrets: "key" needs the variable UNSET`}},
	}.run(t)
}
