- name: Compare the certificates
  ansible.builtin.command:
    cmd: sha256sum --check
    stdin: |
      {% for file in query('ansible.builtin.fileglob', lockstep_tls_directory ~ '/' ~ _lockstep_node.name ~ '/*.pem') %}
      {{ lookup('ansible.builtin.file', file, rstrip=false) | hash('sha256') }}  /etc/lockstep/tls/{{ file | basename }}
      {% endfor %}
    stdin_add_newline: false
  register: _lockstep_checksums
  changed_when: false
  failed_when: false

- name: Install the certificates
  when: _lockstep_checksums.rc != 0
  block:
    - name: Create a private directory
      ansible.builtin.tempfile:
        state: directory
        path: /run
      register: _lockstep_upload
      changed_when: false

    - name: Upload this host's certificates
      ansible.builtin.copy:
        src: "{{ lockstep_tls_directory }}/{{ _lockstep_node.name }}/"
        dest: "{{ _lockstep_upload.path }}"
        mode: "0600"
      diff: false
      changed_when: false

    - name: Check and install them
      ansible.builtin.command: /usr/bin/lockstep tls install {{ _lockstep_upload.path }}
      register: _lockstep_certificates
      changed_when: "'unchanged' not in _lockstep_certificates.stdout"
  always:
    - name: Delete the upload
      ansible.builtin.file:
        path: "{{ _lockstep_upload.path }}"
        state: absent
      changed_when: false

- name: Require TLS
  ansible.builtin.command:
    cmd: /usr/bin/lockstep tls require
    creates: /etc/lockstep/tls/required
