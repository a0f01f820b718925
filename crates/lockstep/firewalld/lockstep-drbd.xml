<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Lockstep DRBD</short>
  <description>Replication of DRBD resources on the customary ports.</description>
  <port protocol="tcp" port="7788-7799"/>
</service>
