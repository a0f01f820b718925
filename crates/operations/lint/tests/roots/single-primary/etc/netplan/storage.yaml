network:
  ethernets:
    eth1:
      addresses:
      - 10.0.1.2/24
      routes:
        - to: 10.0.0.0/8
          via: 10.0.1.254
