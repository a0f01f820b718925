apiVersion: v2
name: lockstep-csi
description: Claims that are directories of a GlusterFS volume, on Lockstep's servers or GlusterFS's
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.29.0-0"
