<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Lockstep cluster</short>
  <description>Membership, the witness, the resource manager, and the lock manager without and with TLS.</description>
  <port protocol="udp" port="5405"/>
  <port protocol="tcp" port="5405"/>
  <port protocol="tcp" port="21064-21065"/>
</service>
