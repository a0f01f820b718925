galaxy_info:
  author: The Lockstep Authors
  description: Installs Lockstep, and builds a mirror with GFS2 or ext4, and a GlusterFS volume with web heads
  license: Apache-2.0 OR MIT
  min_ansible_version: "2.14"
dependencies: []
